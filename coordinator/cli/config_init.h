// Implements `dilococtl config init`.
#ifndef COORDINATOR_CLI_CONFIG_INIT_H_
#define COORDINATOR_CLI_CONFIG_INIT_H_

#include <vector>

#include "coordinator/cli/command.h"
#include "coordinator/config/config.h"

namespace diloco {

std::vector<FlagSpec> InitFlags();
// Returns the run that `config init` would write for a model or a text.
absl::StatusOr<LoadedRun> DraftFirstRun(const Invocation& invocation);
absl::Status WriteFirstRunFile(const Invocation& invocation);

}  // namespace diloco

#endif  // COORDINATOR_CLI_CONFIG_INIT_H_
