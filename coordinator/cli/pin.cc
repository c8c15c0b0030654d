// `dilococtl pin` and `unpin`: keep a version until the operator says
// otherwise.
#include <string>

#include "common/base/status_macros.h"
#include "coordinator/cli/admin_reply.h"
#include "coordinator/cli/commands.h"
#include "coordinator/cli/model_name.h"

namespace diloco {
namespace {

absl::Status SendKeepRequest(const Invocation& invocation,
                             v1::ChangeKeptRequest::Action action) {
  v1::ChangeKeptRequest request;
  request.set_action(action);
  if (!invocation.positional.empty()) {
    RETURN_IF_ERROR(
        ParseModelName("version", invocation.positional[0]).status());
    request.set_name(invocation.positional[0]);
  }
  return SendChange(invocation, &v1::Admin::Stub::ChangeKept, request,
                    kDescribeDeadline);
}

absl::Status RunPin(const Invocation& invocation) {
  return SendKeepRequest(invocation, v1::ChangeKeptRequest::ACTION_PIN);
}

absl::Status RunUnpin(const Invocation& invocation) {
  const bool lost = invocation.Has("lost");
  if (lost != invocation.positional.empty())
    return absl::InvalidArgumentError("unpin needs either a VERSION or --lost");
  return SendKeepRequest(invocation,
                         lost ? v1::ChangeKeptRequest::ACTION_FORGET_LOST
                              : v1::ChangeKeptRequest::ACTION_UNPIN);
}

}  // namespace

CommandSpec PinCommand() {
  CommandSpec command;
  command.name = "pin";
  command.summary = "keep a version until it is unpinned";
  command.positional = {"VERSION"};
  command.flags = {{"reason", "TEXT", "note to record in the journal"}};
  command.details =
      "Neither retention nor prune deletes a pinned version. A pin is refused\n"
      "if the disk could not hold it and let the run continue.\n";
  command.details += kModelNameHelp;
  command.example =
      "  dilococtl pin round:120 --reason \"before the new data\"\n";
  command.run = RunPin;
  return command;
}

CommandSpec UnpinCommand() {
  CommandSpec command;
  command.name = "unpin";
  command.summary = "remove a pin, or accept the loss of kept versions";
  command.positional = {"[VERSION]"};
  command.flags = {
      {"lost", "", "stop reporting kept versions that are missing"}};
  command.details =
      "The version is then deleted, unless the run keeps it for another "
      "reason.\n";
  command.example = "  dilococtl unpin round:120\n";
  command.run = RunUnpin;
  return command;
}

}  // namespace diloco
