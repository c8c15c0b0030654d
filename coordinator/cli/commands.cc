#include "coordinator/cli/commands.h"

#include <cerrno>
#include <cstdio>
#include <cstring>
#include <string>

#include "absl/strings/str_cat.h"
#include "common/base/edit_distance.h"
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
    commands.front().begins_group = group;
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
      {BackupCommand(), RestoreCommand(), RollbackCommand(), RepairCommand(),
       PruneCommand()});
  return all;
}

int RunDilococtl(const std::vector<std::string>& args) {
  const std::vector<CommandSpec> commands = AllCommands();
  std::vector<std::string> rest = args;
  bool help = false;
  bool version = false;
  absl::StatusOr<Invocation> globals = TakeGlobals(rest, &help, &version);
  if (!globals.ok()) return Complain(globals.status());
  if (version) rest = {"version"};
  if (help || (!rest.empty() && rest[0] == "help" && rest.size() == 1)) {
    return Print(ProgramHelp(commands));
  }
  if (rest.empty()) {
    return Complain(absl::InvalidArgumentError(
        "needs a command, such as status; see dilococtl --help"));
  }
  std::vector<std::string> names;
  for (const CommandSpec& command : commands) names.push_back(command.name);
  for (const CommandSpec& command : commands) {
    if (command.name != rest[0]) continue;
    rest.erase(rest.begin());
    absl::StatusOr<Invocation> invocation =
        ParseInvocation(command, *globals, rest, &help);
    if (!invocation.ok()) return Complain(invocation.status());
    if (help) return Print(CommandHelp(command));
    if (!command.local) {
      absl::Status applied = ApplyProxy(*invocation);
      if (applied.ok()) applied = ApplyCredentials(*invocation);
      if (!applied.ok()) return Complain(applied);
    }
    return Finish(command.run(*invocation));
  }
  const std::string nearest =
      rest[0] == "init" ? "config init" : NearestName(rest[0], names);
  return Complain(absl::InvalidArgumentError(absl::StrCat(
      "unknown command ", rest[0],
      nearest.empty() ? "" : absl::StrCat("; did you mean ", nearest, "?"),
      " See dilococtl --help")));
}

}  // namespace diloco
