// Parses the command line of every program. The parser wraps CLI11, whose
// header is slow to compile and is included nowhere else.
#ifndef COMMON_FLAGS_COMMAND_LINE_H_
#define COMMON_FLAGS_COMMAND_LINE_H_

#include <map>
#include <string>
#include <vector>

#include "absl/status/statusor.h"

namespace diloco {

enum class FlagArity {
  kNone,      // --name
  kOptional,  // --name or --name=value
  kOne,       // --name value or --name=value
  kMany,      // --name value value ...
};

// Maps each flag's name, without dashes, to its arity. A flag named "help" can
// also be written -h.
using FlagSyntax = std::map<std::string, FlagArity>;

enum class Positionals {
  kRefused,
  kAnywhere,
  kEndFlags,  // Parsing stops at the first positional argument.
};

struct CommandLine {
  // Maps each flag that was given to its values, in order. A flag without a
  // value has "true".
  std::map<std::string, std::vector<std::string>> flags;
  std::vector<std::string> positional;
};

// Parses `args`, which excludes the program's name. An error is
// INVALID_ARGUMENT. Its message is a sentence with its final punctuation, and
// suggests the nearest flag for a typo.
absl::StatusOr<CommandLine> ParseCommandLine(
    const FlagSyntax& syntax, const std::vector<std::string>& args,
    Positionals positionals);

}  // namespace diloco

#endif  // COMMON_FLAGS_COMMAND_LINE_H_
