#include "coordinator/cli/commands.h"

#include <cerrno>
#include <cstdio>
#include <cstring>
#include <string>

#include "absl/strings/str_cat.h"
#include "common/base/utf8.h"
#include "coordinator/cli/access.h"

namespace diloco {
namespace {

// A command that has printed its errors itself returns one without words.
int Complain(const absl::Status& status) {
  if (!status.message().empty()) {
    std::fprintf(stderr, "dilococtl: %s\n",
                 Printable(status.message()).c_str());
  }
  return ExitCodeOf(status);
}

// What was printed must have arrived, or a script takes nothing for an answer.
int Finish(const absl::Status& status) {
  if (!status.ok()) return Complain(status);
  return Complain(FlushOutput());
}

int Print(const std::string& text) {
  std::fputs(text.c_str(), stdout);
  return Finish(absl::OkStatus());
}

}  // namespace

absl::Status FlushOutput() {
  errno = 0;
  if (std::fflush(stdout) == 0 && std::ferror(stdout) == 0) {
    return absl::OkStatus();
  }
  return absl::InternalError(
      absl::StrCat("cannot write the output",
                   errno == 0 ? "" : absl::StrCat(": ", std::strerror(errno))));
}

std::vector<CommandSpec> AllCommands() {
  std::vector<CommandSpec> all;
  const auto add = [&all](const char* group,
                          std::vector<CommandSpec> commands) {
    for (CommandSpec& command : commands) command.group = group;
    all.insert(all.end(), commands.begin(), commands.end());
  };
  add("everyday", {ConfigCommand(), InviteCommand(), StatusCommand(),
                   WatchCommand(), ReportCommand(), ExportCommand()});
  add("steering", {PauseCommand(), ResumeCommand(), StopCommand(), SetCommand(),
                   DecayCommand()});
  add("before a run", {PlanCommand(), DataCommand(), VersionCommand()});
  add("workers and access", {DrainCommand(), EvictCommand(), RevokeCommand(),
                             IdentitiesCommand(), LoginCommand()});
  add("models", {PinCommand(), UnpinCommand(), ForkCommand(), RefoldCommand()});
  add("reading a run's state",
      {InspectCommand(), VerifyCommand(), HistoryCommand(), LedgerCommand()});
  add("backups and repairs",
      {BackupCommand(), RestoreCommand(), ConfirmCommand(), RollbackCommand(),
       RepairCommand(), PruneCommand()});
  return all;
}

int RunDilococtl(const std::vector<std::string>& args) {
  absl::StatusOr<ParsedCommand> parsed = ParseCommand(AllCommands(), args);
  if (!parsed.ok()) return Complain(parsed.status());
  if (!parsed->help.empty()) return Print(parsed->help);
  if (!parsed->command.local) {
    absl::Status applied = ApplyProxy(parsed->invocation);
    if (applied.ok()) applied = ApplyCredentials(parsed->invocation);
    if (!applied.ok()) return Complain(applied);
  }
  return Finish(parsed->command.run(parsed->invocation));
}

}  // namespace diloco
