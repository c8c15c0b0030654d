#include "coordinator/cli/command.h"

#include <algorithm>
#include <cstdint>
#include <cstdio>
#include <utility>

#include "absl/strings/match.h"
#include "absl/strings/numbers.h"
#include "absl/strings/str_cat.h"
#include "common/base/status_macros.h"
#include "common/base/utf8.h"
#include "common/config/values.h"
#include "common/flags/command_line.h"
#include "common/flags/help.h"
#include "common/security/http_proxy.h"

namespace diloco {
namespace {

std::string FlagSection(const std::vector<FlagSpec>& flags) {
  HelpRows rows;
  rows.reserve(flags.size());
  for (const FlagSpec& flag : flags) {
    rows.emplace_back(absl::StrCat("--", flag.name,
                                   flag.value.empty() ? "" : " ", flag.value),
                      flag.help);
  }
  return HelpSection("flags", rows);
}

std::string NameAndArguments(const CommandSpec& command) {
  std::string text = command.name;
  for (const std::string& name : command.positional) {
    absl::StrAppend(&text, " ", name);
  }
  return text;
}

bool TakesStateDir(const CommandSpec& command) {
  return !command.positional.empty() && command.positional[0] == "[DIR]";
}

// Its own and those of all commands, in the order of --help.
std::vector<FlagSpec> FlagsOf(const CommandSpec& command) {
  std::vector<FlagSpec> flags = command.flags;
  for (const FlagSpec& flag : GlobalFlags()) {
    if (!command.local || flag.name == "help") flags.push_back(flag);
  }
  return flags;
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
                       Invocation& invocation, bool* help) {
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
  if (name == "help") {
    *help = true;
  } else if (name == "json") {
    invocation.json = true;
  } else if (name == "coordinator") {
    invocation.coordinator = invocation.flags[name] = value;
  } else {
    invocation.flags[name] = value;
    invocation.repeated[name].push_back(value);
  }
  return absl::OkStatus();
}

absl::StatusOr<Invocation> ParseFlags(const CommandSpec& command,
                                      Invocation invocation,
                                      const std::vector<std::string>& args,
                                      Positionals positionals, bool* help) {
  const std::vector<FlagSpec> known = FlagsOf(command);
  FlagSyntax syntax;
  for (const FlagSpec& flag : known) {
    syntax.emplace(flag.name,
                   flag.value.empty() ? FlagArity::kNone : FlagArity::kOne);
  }
  absl::StatusOr<CommandLine> line =
      ParseCommandLine(syntax, args, positionals);
  if (!line.ok()) {
    return absl::InvalidArgumentError(
        absl::StrCat(line.status().message(), " See dilococtl ", command.name,
                     command.name.empty() ? "" : " ", "--help"));
  }
  for (const FlagSpec& flag : known) {
    for (const std::string& value : line->flags[flag.name]) {
      RETURN_IF_ERROR(
          StoreFlag(flag, flag.value.empty() ? "" : value, invocation, help));
    }
  }
  invocation.positional = std::move(line->positional);
  return invocation;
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

const std::vector<FlagSpec>& GlobalFlags() {
  static const auto* const kFlags = new std::vector<FlagSpec>{
      {"coordinator", "HOST:PORT",
       "coordinator address (default: 127.0.0.1:7600)"},
      {"credentials", "DIR",
       "for TLS (default: DILOCO_CREDENTIALS, or state/operator)"},
      {"proxy", "URL", kProxyHelp},
      {"json", "", "print JSON instead of text"},
      {"help", "", "show this help"},
  };
  return *kFlags;
}

absl::StatusOr<Invocation> TakeGlobals(std::vector<std::string>& args,
                                       bool* help, bool* version) {
  CommandSpec program;
  program.flags = {{"version", "", ""}};
  ASSIGN_OR_RETURN(Invocation globals,
                   ParseFlags(program, {}, args, Positionals::kEndFlags, help));
  *version = globals.flags.erase("version") > 0;
  args = std::exchange(globals.positional, {});
  return globals;
}

absl::StatusOr<Invocation> ParseInvocation(const CommandSpec& command,
                                           Invocation globals,
                                           const std::vector<std::string>& args,
                                           bool* help) {
  ASSIGN_OR_RETURN(Invocation invocation,
                   ParseFlags(command, std::move(globals), args,
                              Positionals::kAnywhere, help));
  for (const std::string& arg : invocation.positional) {
    // A local command's are files, whose names may have any byte.
    if (!command.local) RETURN_IF_ERROR(CheckText("argument", arg));
  }
  if (*help) return invocation;
  if (TakesStateDir(command) && invocation.positional.empty())
    invocation.positional = {"state"};
  const size_t wanted = command.positional.size();
  if (invocation.positional.size() < wanted &&
      command.positional[invocation.positional.size()][0] != '[') {
    return absl::InvalidArgumentError(
        absl::StrCat(command.name, " needs ",
                     command.positional[invocation.positional.size()],
                     ". See dilococtl ", command.name, " --help"));
  }
  if (invocation.positional.size() > wanted &&
      (wanted == 0 ||
       !std::string(command.positional.back()).ends_with("..."))) {
    return absl::InvalidArgumentError(absl::StrCat(
        "unexpected argument ", invocation.positional[wanted],
        invocation.Has("text") ? ". Put a pattern for --text in quotes" : "",
        ". See dilococtl ", command.name, " --help"));
  }
  return invocation;
}

std::string CommandHelp(const CommandSpec& command) {
  std::vector<FlagSpec> flags = FlagsOf(command);
  std::erase_if(flags, [](const FlagSpec& flag) {
    return flag.name == "credentials" || flag.name == "proxy";
  });
  return absl::StrCat(
      HelpHeading("dilococtl " + NameAndArguments(command) + " [flags]",
                  command.summary),
      command.details.empty() ? "" : "\n", command.details,
      TakesStateDir(command) ? "\nDIR defaults to state.\n" : "",
      FlagSection(flags),
      command.local ? "" : "For TLS and proxies, see dilococtl --help.\n",
      "\nexample:\n", command.example);
}

std::string ProgramHelp(const std::vector<CommandSpec>& commands) {
  HelpRows rows;
  rows.reserve(commands.size());
  for (const CommandSpec& command : commands) {
    if (!command.begins_group.empty())
      rows.emplace_back(command.begins_group, "");
    rows.emplace_back(NameAndArguments(command), command.summary);
  }
  return absl::StrCat(
      HelpHeading("dilococtl [flags] COMMAND [arguments]",
                  "Control a DiLoCo run and manage its state directory."),
      HelpSection("commands", rows), FlagSection(GlobalFlags()),
      HelpSection(
          "exit codes",
          {{"0", "done"},
           {"1", "failed; the message says why"},
           {"2", "wrong usage, or a bad configuration file"},
           {"3", "refused by the coordinator"},
           {"4", "the coordinator speaks another version of the protocol"},
           {"75",
            "temporary: the coordinator cannot be reached or does not answer; "
            "try again"}}),
      "\nexample:\n"
      "  dilococtl status\n"
      "  dilococtl watch --rounds --coordinator 10.0.0.5:7600\n"
      "\nMore about a command: dilococtl COMMAND --help\n");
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
