// Implements `dilococtl config init`.
#ifndef COORDINATOR_CLI_CONFIG_INIT_H_
#define COORDINATOR_CLI_CONFIG_INIT_H_

#include <vector>

#include "coordinator/cli/command.h"

namespace diloco {

std::vector<FlagSpec> InitFlags();
absl::Status WriteFirstRunFile(const Invocation& invocation);

}  // namespace diloco

#endif  // COORDINATOR_CLI_CONFIG_INIT_H_
