// `dilococtl restore`: a state directory out of a backup.
#include <cstdio>
#include <string>

#include "common/base/ids.h"
#include "common/base/status_macros.h"
#include "coordinator/cli/commands.h"
#include "coordinator/cli/lineage_text.h"
#include "coordinator/cli/new_owner.h"
#include "coordinator/cli/progress.h"
#include "coordinator/offline/lineage.h"

namespace diloco {
namespace {

absl::Status RunRestore(const Invocation& invocation) {
  const std::string out = invocation.Get("out");
  if (out.empty()) {
    return absl::InvalidArgumentError(
        "restore needs --out DIR, the state.dir of the run file, which must "
        "not exist yet");
  }
  const NewOwner owner(out);
  const CopyProgress progress;
  ASSIGN_OR_RETURN(
      const LineageStarted fact,
      RestoreBackup(FileSystem::Posix(), invocation.positional[0], out,
                    /*lineage=*/"", invocation.Has("accept-loss"),
                    progress.callback()));
  RETURN_IF_ERROR(owner.Apply());
  PrintLineage(invocation, out, fact);
  std::fputs(
      "Settings, evictions and data positions are those of the backup. Running "
      "workers rejoin by themselves.\n",
      stderr);
  if (FileSystem::Posix()->Exists(JoinPath(out, "security"))) {
    std::fputs(
        "warning: keys that were revoked or replaced after the backup work "
        "again, and so do tokens that were spent. Repeat `dilococtl revoke` "
        "for them, and replace tokens that were made since.\n",
        stderr);
  }
  return absl::OkStatus();
}

}  // namespace

CommandSpec RestoreCommand() {
  CommandSpec command;
  command.name = "restore";
  command.summary = "create a state directory from a backup";
  command.positional = {"BACKUP"};
  command.flags = {
      {"out", "DIR", "output directory; new or empty (required)"},
      {"accept-loss", "", "drop the journal from the first damage onwards"}};
  command.details =
      "Stop the old coordinator first. The run gets a new lineage, so workers\n"
      "discard their state and download the model again. Updates of an open\n"
      "round are dropped.\n"
      "\n"
      "With --accept-loss, BACKUP may be a state directory with a damaged or\n"
      "incomplete journal. The run resumes from the newest version before the\n"
      "damage that can be rebuilt, or else from the newest snapshot.\n";
  command.example = "  dilococtl restore /backup/state-monday --out state\n";
  command.run = RunRestore;
  return command;
}

}  // namespace diloco
