#include "coordinator/cli/command.h"

#include <algorithm>
#include <cstdint>
#include <cstdio>
#include <utility>

#include "absl/strings/match.h"
#include "absl/strings/numbers.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_replace.h"
#include "common/base/status_macros.h"
#include "common/base/utf8.h"
#include "common/config/values.h"
#include "common/flags/arguments.h"
#include "common/security/http_proxy.h"

namespace diloco {
namespace {

constexpr char kProgramFooter[] = R"(exit codes:
  0   done
  1   failed; the message says why
  2   wrong usage, or a bad configuration file
  3   refused by the coordinator
  4   the coordinator speaks another version of the protocol
  75  temporary: the coordinator cannot be reached or does not answer; try again

example:
  dilococtl config init run.yaml --model tiny --text corpus.txt
  dilococtl status
  dilococtl watch --rounds --coordinator 10.0.0.5:7600

More about a command: dilococtl COMMAND --help
)";

// Returns the flags that stand before or after the command's name.
std::vector<FlagSpec> GlobalFlags() {
  return {
      {"coordinator", "HOST:PORT",
       "default: this directory's run, or 127.0.0.1:7600"},
      {"credentials", "DIR",
       "for TLS (default: DILOCO_CREDENTIALS, or state/operator)"},
      {"proxy", "URL", kProxyHelp},
      {"json", "", "print JSON instead of text"},
  };
}

bool TakesStateDir(const CommandSpec& command) {
  return !command.positional.empty() && command.positional[0] == "[DIR]";
}

// What the coordinator keeps and shows to everyone.
absl::Status CheckText(const std::string& what, const std::string& text) {
  if (FindInvalidUtf8(text).has_value()) {
    return absl::InvalidArgumentError(absl::StrCat(
        what, " ", Printable(text), " is not UTF-8; type it again"));
  }
  if (Printable(text) == text) return absl::OkStatus();
  return absl::InvalidArgumentError(absl::StrCat(
      what, " ", Printable(text), " has control characters; write plain text"));
}

absl::Status CheckValue(const FlagSpec& flag, const std::string& value) {
  if (flag.value == "TEXT") return CheckText("--" + flag.name, value);
  if (flag.name != "coordinator") return absl::OkStatus();
  std::string problem = HostPortProblem(value);
  if (problem.empty() && absl::EndsWith(value, ":0")) {
    problem = "nobody listens on port 0";
  }
  if (problem.empty()) return absl::OkStatus();
  return absl::InvalidArgumentError(
      absl::StrCat("--coordinator ", value, ": ", problem,
                   "; expected HOST:PORT, such as 10.0.0.5:7600"));
}

absl::Status StoreFlag(const FlagSpec& flag, const std::string& value,
                       Invocation& invocation) {
  const std::string& name = flag.name;
  if (!flag.value.empty() && value.empty()) {
    return absl::InvalidArgumentError(
        absl::StrCat("--", name, " needs a value: ", flag.value));
  }
  RETURN_IF_ERROR(CheckValue(flag, value));
  if (!flag.repeatable && invocation.Has(name) &&
      invocation.Get(name) != value) {
    // A proxy's URL may hold a password.
    std::fprintf(
        stderr, "dilococtl: --%s takes one value; ignoring \"%s\"\n",
        name.c_str(),
        name == "proxy" ? "..." : Printable(invocation.Get(name)).c_str());
  }
  if (name == "json") {
    invocation.json = true;
  } else if (name == "coordinator") {
    invocation.coordinator = invocation.flags[name] = value;
  } else {
    invocation.flags[name] = value;
    invocation.repeated[name].push_back(value);
  }
  return absl::OkStatus();
}

// Ends CLI11's parsing with the message of `status`, unless that is OK.
void StopParsingOnError(const absl::Status& status) {
  if (!status.ok()) throw CLI::ConversionError(std::string(status.message()));
}

CLI::Option* DeclareFlag(CLI::App& app, const FlagSpec& flag,
                         Invocation& invocation) {
  const std::string name = "--" + flag.name;
  CLI::Option* const option = flag.value.empty()
                                  ? app.add_flag(name)->check(TakesNoValue)
                                  : app.add_option(name)->type_name(flag.value);
  return option->description(flag.help)->take_all()->each(
      [flag, &invocation](const std::string& value) {
        StopParsingOnError(
            StoreFlag(flag, flag.value.empty() ? "" : value, invocation));
      });
}

void DeclarePositional(CLI::App& app, const std::string& name, bool local,
                       Invocation& invocation) {
  CLI::Option* const option = app.add_option(
      absl::StrReplaceAll(name, {{"[", ""}, {"]", ""}, {"...", ""}}));
  option->required(!name.starts_with('['))->take_all();
  if (name.ends_with("...")) option->expected(1, -1)->allow_extra_args();
  option->each([local, &invocation](const std::string& word) {
    if (word.starts_with('-'))
      throw CLI::ConversionError("unknown flag " + word);
    // A local command's arguments are files, whose names may have any byte.
    if (!local) StopParsingOnError(CheckText("argument", word));
    invocation.positional.push_back(word);
  });
}

void DeclareCommand(CLI::App& app, const CommandSpec& command,
                    Invocation& invocation) {
  for (const std::string& name : command.positional) {
    DeclarePositional(app, name, command.local, invocation);
  }
  for (const FlagSpec& flag : command.flags) DeclareFlag(app, flag, invocation);
  if (!command.local) {
    for (const FlagSpec& flag : GlobalFlags()) {
      CLI::Option* const option = DeclareFlag(app, flag, invocation);
      // An empty group hides a flag from --help.
      if (flag.name == "credentials" || flag.name == "proxy") option->group("");
    }
  }
  app.footer(absl::StrCat(
      command.details, command.details.empty() ? "" : "\n",
      TakesStateDir(command) ? "DIR defaults to state.\n" : "",
      command.local ? "" : "For TLS and proxies, see dilococtl --help.\n\n",
      "example:\n", command.example));
}

}  // namespace

std::vector<std::string> Invocation::GetAll(const std::string& flag) const {
  if (repeated.contains(flag)) return repeated.at(flag);
  return Has(flag) ? std::vector{Get(flag)} : std::vector<std::string>();
}

std::string Invocation::Get(const std::string& flag) const {
  const auto it = flags.find(flag);
  return it == flags.end() ? "" : it->second;
}

absl::StatusOr<ParsedCommand> ParseCommand(
    const std::vector<CommandSpec>& commands,
    const std::vector<std::string>& args) {
  ParsedCommand parsed;
  Invocation& invocation = parsed.invocation;
  CLI::App app("Control a DiLoCo run and manage its state directory.",
               "dilococtl");
  app.require_subcommand(0, 1);
  for (const FlagSpec& flag : GlobalFlags()) DeclareFlag(app, flag, invocation);
  const CLI::Option* const version =
      app.add_flag("--version")
          ->description("the same as the command version")
          ->check(TakesNoValue);
  for (const CommandSpec& command : commands) {
    CLI::App* const subcommand =
        app.add_subcommand(command.name, command.summary);
    DeclareCommand(*subcommand->group(command.group), command, invocation);
  }
  // This command is hidden, and only points to the real one.
  app.add_subcommand("init")->group("")->silent()->preparse_callback(
      [](size_t) {
        throw CLI::ConversionError(
            "unknown command init; did you mean config init?");
      });
  app.footer(kProgramFooter);

  std::vector<std::string> words = args;
  if (!words.empty() && words[0] == "help") words[0] = "--help";
  const absl::StatusOr<std::string> help = ParseArguments(app, words);
  if (!help.ok()) {
    std::string problem(help.status().message());
    if (invocation.Has("text") && problem.starts_with("unexpected argument"))
      problem.insert(problem.rfind(" See "),
                     " Put a pattern for --text in quotes.");
    return absl::InvalidArgumentError(problem);
  }
  parsed.help = *help;
  if (!parsed.help.empty()) return parsed;
  const std::string name =
      version->count() > 0 ? "version" : ChosenCommand(app).get_name();
  const auto command = std::ranges::find(commands, name, &CommandSpec::name);
  if (command == commands.end()) {
    return absl::InvalidArgumentError(
        "needs a command, such as status; see dilococtl --help");
  }
  parsed.command = *command;
  if (TakesStateDir(*command) && invocation.positional.empty()) {
    invocation.positional = {"state"};
  }
  return parsed;
}

int ExitCodeOf(const absl::Status& status) {
  return ExitCodeFor(ExitingProgram::kControl, status);
}

absl::StatusOr<uint64_t> ParseCount(absl::string_view flag,
                                    const std::string& text) {
  uint64_t value = 0;
  if (text.empty() || text[0] < '0' || text[0] > '9' ||
      !absl::SimpleAtoi(text, &value)) {
    return absl::InvalidArgumentError(absl::StrCat(
        "--", flag, " ", text, ": expected a whole number, such as 12"));
  }
  return value;
}

}  // namespace diloco
