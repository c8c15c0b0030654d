// `dilococtl drain WORKER`: the gentle way to take a worker out.
#include "common/base/status_macros.h"
#include "coordinator/cli/admin_reply.h"
#include "coordinator/cli/client.h"
#include "coordinator/cli/commands.h"

namespace diloco {
namespace {

absl::Status RunDrain(const Invocation& invocation) {
  AdminClient client(invocation.coordinator);
  ASSIGN_OR_RETURN(
      const v1::AdminReply reply,
      client.DrainWorker(invocation.positional[0], invocation.Get("reason")));
  return PrintReply(invocation, reply);
}

}  // namespace

CommandSpec DrainCommand() {
  CommandSpec command;
  command.name = "drain";
  command.summary = "ask a worker to submit its work and leave";
  command.positional = {"WORKER"};
  command.flags = {{"reason", "TEXT", "note to record in the journal"}};
  command.example =
      "  dilococtl drain gpu-2 --reason \"moving to another rack\"\n";
  command.run = RunDrain;
  return command;
}

}  // namespace diloco
