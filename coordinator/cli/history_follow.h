// Implements `dilococtl history --tensorboard --follow`.
#ifndef COORDINATOR_CLI_HISTORY_FOLLOW_H_
#define COORDINATOR_CLI_HISTORY_FOLLOW_H_

#include <string>

#include "absl/status/status.h"

namespace diloco {

// Appends a run's curves to an event file in `log_dir`, until the run has
// finished or a stop signal arrives. `path` names the run as for RunSource.
// Call it before any thread starts, because it installs the signal handler.
absl::Status FollowHistory(const std::string& path, const std::string& log_dir);

}  // namespace diloco

#endif  // COORDINATOR_CLI_HISTORY_FOLLOW_H_
