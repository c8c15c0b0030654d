// Works out what a fork takes from its trunk besides the model: tokens,
// schedule, settings, workers and data positions.
#ifndef COORDINATOR_START_FORK_PLAN_H_
#define COORDINATOR_START_FORK_PLAN_H_

#include <cstdint>
#include <string>
#include <vector>

#include "coordinator/config/config.h"
#include "coordinator/core/run_stage.h"

namespace diloco {

struct ForkRequest {
  std::string trunk_dir;
  uint64_t version = 0;
  // The fork continues the trunk. The next three fields need this.
  bool continues = false;
  bool restart_schedule = false;
  bool keep_rate = false;  // A longer fork begins no new schedule.
  uint64_t cooldown_tokens = 0;
  std::string by = "";
};

struct ForkPlan {
  RunConfig config;  // The fork is created with it.
  std::string lineage = "";
  // The values for the fields of the same names in ForkTarget.
  std::vector<uint64_t> trained_files = {};
  std::vector<Fact> records = {};
  uint64_t first_tokens = 0;
  std::string warning = "";  // The reason why data may repeat.
  ScheduleChange schedule = {};
  SettingValues values = {};        // The settings that the fork trains with.
  SettingValues trunk_values = {};  // The trunk's settings at the version.
};

// `config` is the fork's run file. Returns NOT_FOUND if the trunk has no such
// version, INVALID_ARGUMENT if the fork would have nothing to train, and
// FAILED_PRECONDITION if it would train at rate 0.
absl::StatusOr<ForkPlan> PlanFork(FileSystem* fs, const ForkRequest& request,
                                  const RunConfig& config);

}  // namespace diloco

#endif  // COORDINATOR_START_FORK_PLAN_H_
