// Runs CLI11 on a program's arguments, and adds the kinds of option that CLI11
// lacks. Each program includes this header in one file, because CLI11 is slow
// to compile.
#ifndef COMMON_FLAGS_ARGUMENTS_H_
#define COMMON_FLAGS_ARGUMENTS_H_

#include <CLI/CLI.hpp>
#include <cstdint>
#include <optional>
#include <string>
#include <vector>

#include "absl/status/statusor.h"

namespace diloco {

// Parses `args`, which excludes the program's name. Call it once for an app.
// Returns the text that --help or --version asks for, or "" if the program
// should continue. An error is INVALID_ARGUMENT, in one printable line that
// suggests the nearest name for a typo.
absl::StatusOr<std::string> ParseArguments(
    CLI::App& app, const std::vector<std::string>& args);

// Returns the subcommand that the arguments named, or else `app`.
CLI::App& ChosenCommand(CLI::App& app);

// Returns the --help text of the chosen command.
std::string HelpText(CLI::App& app);

// Prints a warning for each value that a later one replaced. It covers the
// options whose policy is TakeLast.
void WarnOfIgnoredValues(const CLI::App& command);

// A validator for a switch that cannot be written as --name=false.
std::string TakesNoValue(const std::string& value);

// Adds an option for a whole number, which may have a suffix as in 50k or 2B.
// If `automatic` is set, the option also takes "auto" for that value.
CLI::Option* AddCount(CLI::App& command, const std::string& name,
                      uint64_t& value, const std::string& help,
                      uint64_t min = 0, uint64_t max = UINT64_MAX,
                      std::optional<uint64_t> automatic = std::nullopt);

// Adds an option for a real number. CLI11's own takes an empty value for 0, and
// rounds twice, so that a flag could differ from the same text in a run file.
CLI::Option* AddReal(CLI::App& command, const std::string& name, double& value,
                     const std::string& help);

// Adds an option for a comma-separated list. Repeating the flag adds to the
// list, as do further arguments, such as those that a shell makes of a pattern.
CLI::Option* AddList(CLI::App& command, const std::string& name,
                     std::string& value, const std::string& help);

}  // namespace diloco

#endif  // COMMON_FLAGS_ARGUMENTS_H_
