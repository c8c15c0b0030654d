// Reads a run file for a sub-command: all errors on stderr, one a line, as they
// are, so that editors can jump to them.
#ifndef COORDINATOR_CLI_RUN_FILE_H_
#define COORDINATOR_CLI_RUN_FILE_H_

#include <string>

#include "absl/status/statusor.h"
#include "coordinator/config/config.h"

namespace diloco {

// INVALID_ARGUMENT without words once the errors are printed. `state_dir` has
// the copies of missing inputs; empty means the file's own.
absl::StatusOr<LoadedRun> LoadRunFile(const std::string& path,
                                      const std::string& state_dir = "");

}  // namespace diloco

#endif  // COORDINATOR_CLI_RUN_FILE_H_
