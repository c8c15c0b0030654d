#include "common/flags/arguments.h"

#include <algorithm>
#include <cstdio>
#include <memory>
#include <utility>

#include "absl/strings/ascii.h"
#include "absl/strings/numbers.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_format.h"
#include "common/base/edit_distance.h"
#include "common/base/utf8.h"
#include "common/config/numbers.h"

namespace diloco {
namespace {

// CLI11 takes the pattern [ab] for a list, "--name=" for "--name", and "++" and
// "--" for the end of a subcommand, and has no setting against any of these. It
// leaves them alone if they end in this byte, which no argument can contain.
constexpr char kGuard = '\0';

std::string WithGuard(const std::string& word) {
  const bool special = word.ends_with(']') || word.ends_with('=') ||
                       word == "++" || word == "--";
  return special ? word + kGuard : word;
}

std::string WithoutGuard(std::string word) {
  std::erase(word, kGuard);
  return word;
}

std::string CheckSwitch(const std::string& value) {
  if (value == "true" || value == "false") return "";
  return absl::StrCat("\"", value, "\" is not true or false");
}

std::vector<CLI::App*> SubcommandsOf(CLI::App& app) {
  return app.get_subcommands([](CLI::App*) { return true; });
}

void PrepareOptions(CLI::App& app) {
  for (CLI::Option* option : app.get_options()) {
    option->transform(WithoutGuard);
    if (option->get_expected_max() == 0) option->check(CheckSwitch);
  }
  for (CLI::App* command : SubcommandsOf(app)) PrepareOptions(*command);
}

// Names the first argument that `app` left over, or returns "" if it has none.
std::string DescribeLeftover(CLI::App& app) {
  const std::vector<std::string> words = app.remaining();
  if (words.empty()) return "";
  std::string word = WithoutGuard(words.front());
  std::string kind = "unknown flag ";
  std::string dashes = "--";
  std::vector<std::string> names;
  if (word.starts_with('-')) {
    word = word.substr(0, word.find('='));  // The value may be a password.
  } else if (SubcommandsOf(app).empty()) {
    kind = "unexpected argument ";
  } else {
    kind = "unknown command ";
    dashes = "";
  }
  if (dashes.empty()) {
    for (const CLI::App* command : SubcommandsOf(app)) {
      if (!command->get_group().empty()) names.push_back(command->get_name());
    }
  } else {
    for (const CLI::Option* option : app.get_options()) {
      if (option->nonpositional()) names.push_back(option->get_single_name());
    }
  }
  const size_t start = word.find_first_not_of('-');
  const std::string nearest =
      start == std::string::npos ? "" : NearestName(word.substr(start), names);
  if (nearest.empty()) return kind + word;
  return absl::StrCat(kind, word, "; did you mean ", dashes, nearest, "?");
}

// Leaves out the list of positional arguments, which the usage line names, and
// the footer, whose examples newer versions of CLI11 would wrap as prose.
class HelpFormatter : public CLI::Formatter {
 public:
  std::string make_positionals(const CLI::App*) const override { return ""; }
  std::string make_footer(const CLI::App*) const override { return ""; }
};

// Adds an option whose values the caller converts and stores with `each`.
CLI::Option* AddUntyped(CLI::App& command, const std::string& name,
                        const std::string& help, const std::string& type,
                        const std::string& shown_default) {
  CLI::Option* const option = command.add_option(name)->take_all();
  return option->description(help)->type_name(type)->default_str(shown_default);
}

}  // namespace

absl::StatusOr<std::string> ParseArguments(
    CLI::App& app, const std::vector<std::string>& args) {
  PrepareOptions(app);
  std::vector<std::string> words(args.rbegin(), args.rend());
  for (std::string& word : words) word = WithGuard(word);
  std::string reply;
  std::string error;
  try {
    app.parse(words);  // CLI11 reads from the back.
  } catch (const CLI::CallForHelp&) {
    reply = HelpText(app);
  } catch (const CLI::CallForVersion& version) {
    reply = absl::StrCat(version.what(), "\n");
  } catch (const CLI::ArgumentMismatch&) {
    error = args.back() + " needs a value";
  } catch (const CLI::ParseError& failure) {
    error = failure.what();
  }
  // A typo comes first, because it may be why a required flag is missing.
  CLI::App& command = ChosenCommand(app);
  std::string leftover = DescribeLeftover(app);
  if (leftover.empty()) leftover = DescribeLeftover(command);
  if (!leftover.empty()) error = leftover;
  // A flag that lacks its value would otherwise take --help for it.
  const bool asks_for_help = std::ranges::contains(args, "--help") ||
                             std::ranges::contains(args, "-h");
  if (asks_for_help && !error.starts_with("unknown command"))
    return HelpText(app);
  if (error.empty()) return reply;
  return absl::InvalidArgumentError(absl::StrCat(
      Printable(error), error.ends_with('?') ? "" : ".", " See ",
      app.get_name(), &command == &app ? "" : " " + command.get_name(),
      " --help"));
}

CLI::App& ChosenCommand(CLI::App& app) {
  const std::vector<CLI::App*> chosen = app.get_subcommands();
  return chosen.empty() ? app : *chosen.front();
}

std::string HelpText(CLI::App& app) {
  CLI::App& command = ChosenCommand(app);
  command.formatter(std::make_shared<HelpFormatter>());
  std::string text = app.help();
  absl::StripTrailingAsciiWhitespace(&text);
  const std::string footer = command.get_footer();
  return absl::StrCat(text, footer.empty() ? "\n" : "\n\n", footer);
}

void WarnOfIgnoredValues(const CLI::App& command) {
  for (const CLI::Option* option : command.get_options()) {
    if (option->get_expected_max() == 0 ||
        option->get_multi_option_policy() != CLI::MultiOptionPolicy::TakeLast) {
      continue;
    }
    const std::string name = option->get_name();
    const std::vector<std::string>& values = option->results();
    for (size_t i = 0; i + 1 < values.size(); ++i) {
      if (values[i] == values[i + 1]) continue;
      // A proxy's URL may hold a password.
      absl::FPrintF(stderr, "%s: %s takes one value; ignoring \"%s\"\n",
                    command.get_name(), name,
                    name == "--proxy" ? "..." : Printable(values[i]));
    }
  }
}

std::string TakesNoValue(const std::string& value) {
  return value == "true" ? "" : "this flag takes no value";
}

CLI::Option* AddCount(CLI::App& command, const std::string& name,
                      uint64_t& value, const std::string& help, uint64_t min,
                      uint64_t max, std::optional<uint64_t> automatic) {
  return AddUntyped(command, name, help, "N", absl::StrCat(value))
      ->each([name, min, max, automatic, &value](const std::string& text) {
        if (text == "auto" && automatic.has_value()) {
          value = *automatic;
          return;
        }
        if (!absl::SimpleAtoi(text, &value) &&
            !ParseCount(text, &value).empty()) {
          throw CLI::ValidationError(
              absl::StrCat("\"", text, "\" is not a whole number from 0"));
        }
        if (value < min || value > max) {
          throw CLI::ConversionError(absl::StrCat(
              name, " is ", value, ", expected ", min, " to ", max));
        }
      });
}

CLI::Option* AddReal(CLI::App& command, const std::string& name, double& value,
                     const std::string& help) {
  return AddUntyped(command, name, help, "X", absl::StrCat(value))
      ->each([&value](const std::string& text) {
        if (absl::SimpleAtod(text, &value)) return;
        throw CLI::ValidationError(
            absl::StrCat("\"", text, "\" is not a number"));
      });
}

CLI::Option* AddList(CLI::App& command, const std::string& name,
                     std::string& value, const std::string& help) {
  return AddUntyped(command, name, help, "LIST", value)
      ->allow_extra_args()
      ->each([&value, first = true](const std::string& text) mutable {
        value = std::exchange(first, false) ? text : value + "," + text;
      });
}

}  // namespace diloco
