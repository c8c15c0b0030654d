// Gives a run's settings and its learning-rate schedule in any state, and
// judges a change from one such stage to another. `set`, `decay`, `fork`,
// `rollback`, `status` and `config print` all take theirs from here.
#ifndef COORDINATOR_CORE_RUN_STAGE_H_
#define COORDINATOR_CORE_RUN_STAGE_H_

#include <cstdint>
#include <map>
#include <string>
#include <vector>

#include "absl/status/statusor.h"
#include "coordinator/core/state.h"

namespace diloco {

// Keys of the run file and their values, canonical or as an operator wrote.
using SettingValues = std::map<std::string, std::string>;

// Describes the schedule from the next round on. A Python loop sets its own
// rate, so its rates are all 0.
struct Schedule {
  uint64_t begin_tokens = 0;  // The warm-up begins here.
  uint64_t tokens = 0;        // The next round begins here.
  // Progress never goes back, so after an extension it stands still until here.
  uint64_t held_until_tokens = 0;
  uint64_t end_tokens = 0;
  double progress = 0;  // The position in the schedule, from 0 to 1.
  double rate = 0;
  double peak_rate = 0;  // No later step has a higher one.
  double final_rate = 0;
  std::string text = "";  // A one-line summary of the fields above.
};

struct RunStage {
  SettingValues values;
  Schedule schedule;

  double rate() const;  // The value of train.lr.
};

// Returns the stage of the next round. `created` has the settings that the run
// was created with.
RunStage StageOf(SettingValues created, const State& state);
// Returns the schedule that `state` would have with exactly these settings.
Schedule ScheduleOf(const SettingValues& values, const State& state);

// Returns what a new schedule takes back of a cooldown, by key.
SettingValues UndoneByRestart(const State& state);

inline constexpr char kWarmupTokensKey[] = "train.schedule.warmup_tokens";

// Returns whether moving the run's end to `end_tokens` needs a new schedule.
// Progress never goes back, so the rate would otherwise stay below its peak.
bool NeedsNewSchedule(const RunStage& stage, uint64_t end_tokens);
// Returns the length of the warm-up with which an extension of `tokens` begins.
// `step_tokens` are those of one step of all workers.
uint64_t ShortWarmup(uint64_t tokens, uint64_t step_tokens);
// Returns the values that fit a schedule to an extension of the run: a short
// warm-up, and an outer decay that grows with the run. `longer` has the
// settings of the extended run.
SettingValues FittedToExtension(const RunStage& stage,
                                const SettingValues& longer, uint32_t workers);

struct ScheduleChange {
  Schedule schedule;
  std::vector<std::string> warnings = {};
};
// Holds what the operator has asked for by name.
struct AskedFor {
  bool rate = false;  // Whether train.optimizer.lr was named.
  bool restart = false;
};
bool ChangesSchedule(const SettingsChanged& changed);
// Returns FAILED_PRECONDITION if the rest of the run would train at rate 0.
absl::StatusOr<ScheduleChange> JudgeChange(const RunStage& before,
                                           const RunStage& after,
                                           AskedFor asked);

}  // namespace diloco

#endif  // COORDINATOR_CORE_RUN_STAGE_H_
