// Implements the commands invite, revoke, identities and login, and the flags
// --credentials and --proxy.
#ifndef COORDINATOR_CLI_ACCESS_H_
#define COORDINATOR_CLI_ACCESS_H_

#include "coordinator/cli/command.h"

namespace diloco {

CommandSpec InviteCommand();
CommandSpec RevokeCommand();
CommandSpec ConfirmCommand();
CommandSpec IdentitiesCommand();
CommandSpec LoginCommand();

// Makes the process connect through the proxy of the flag or DILOCO_PROXY.
absl::Status ApplyProxy(const Invocation& invocation);

// Makes the process use the credentials that the flag or DILOCO_CREDENTIALS
// names, and their address unless another is given. Without credentials, a run
// file in the working directory gives the address.
absl::Status ApplyCredentials(Invocation& invocation);

}  // namespace diloco

#endif  // COORDINATOR_CLI_ACCESS_H_
