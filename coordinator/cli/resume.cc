// `dilococtl resume`: ends a pause.
#include "common/base/status_macros.h"
#include "coordinator/cli/admin_reply.h"
#include "coordinator/cli/client.h"
#include "coordinator/cli/commands.h"

namespace diloco {
namespace {

absl::Status RunResume(const Invocation& invocation) {
  AdminClient client(invocation.coordinator);
  ASSIGN_OR_RETURN(const v1::AdminReply reply,
                   client.SetPaused(false, invocation.Get("reason")));
  return PrintReply(invocation, reply);
}

}  // namespace

CommandSpec ResumeCommand() {
  CommandSpec command;
  command.name = "resume";
  command.summary = "resume a paused run";
  command.flags = {{"reason", "TEXT", "note to record in the journal"}};
  command.example = "  dilococtl resume\n";
  command.run = RunResume;
  return command;
}

}  // namespace diloco
