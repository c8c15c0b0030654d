// Reads a run file for a sub-command: all errors on stderr, one a line, as they
// are, so that editors can jump to them.
#ifndef COORDINATOR_CLI_RUN_FILE_H_
#define COORDINATOR_CLI_RUN_FILE_H_

#include <optional>
#include <string>

#include "absl/status/statusor.h"
#include "coordinator/config/config.h"
#include "coordinator/config/stored_defaults.h"

namespace diloco {

// INVALID_ARGUMENT without words once the errors are printed. `state_dir` has
// the copies of missing inputs; empty means the file's own.
absl::StatusOr<LoadedRun> LoadRunFile(const std::string& path,
                                      const StoredDefaultsOf& source = {});

// Returns INVALID_ARGUMENT unless `config`, which was read from `path`, has the
// `layout` of the run in `dir`.
absl::Status CheckSameModel(const std::string& path, const RunConfig& config,
                            const std::string& dir, const Digest& layout);

// Returns a warning if the run of the file `path` reads its text too often.
std::optional<std::string> WarningOfPasses(const std::string& path,
                                           const RunConfig& config);

}  // namespace diloco

#endif  // COORDINATOR_CLI_RUN_FILE_H_
