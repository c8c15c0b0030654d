// Starts a coordinator whose run is in a store. It stands by until it becomes
// the leader.
#ifndef COORDINATOR_PROCESS_STORE_SESSION_H_
#define COORDINATOR_PROCESS_STORE_SESSION_H_

#include <memory>
#include <optional>
#include <string>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "common/metrics/metrics.h"
#include "coordinator/config/config.h"
#include "coordinator/config/store_config.h"
#include "coordinator/remote/store_run.h"

namespace diloco {

// Fetches what the run file may refer to, and probes the store.
absl::StatusOr<std::unique_ptr<StoreRun>> FetchStoreRun(
    const StoreSection& section);

struct StartFlags {
  std::string config_path;
  bool accept = false, standby = false;
};

// Blocks until this process leads, and serves metrics and probes meanwhile.
// Returns CANCELLED after a stop signal. If the process loses the leadership
// later, it exits with code 1.
absl::Status WaitToLead(StoreRun& store, const RunConfig& config,
                        const StartFlags& flags);

// Answers /leaderz, and returns nullopt for any other path. `why_not` is empty
// while workers should connect to this process, even if its store or disk is
// delaying them.
std::optional<HttpResponse> ServeLeaderProbe(const std::string& path,
                                             const std::string& why_not);

void AddLeadershipMetrics(const Leadership& leadership,
                          MetricsRegistry* metrics);

}  // namespace diloco

#endif  // COORDINATOR_PROCESS_STORE_SESSION_H_
