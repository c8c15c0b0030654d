// What the worker's commands share: their exit codes, and which of their flags
// the user gave. worker/main.cc parses the flags and calls the commands.
#ifndef WORKER_TOOLS_TOOL_H_
#define WORKER_TOOLS_TOOL_H_

#include <set>
#include <string>
#include <vector>

#include "absl/status/status.h"
#include "absl/strings/string_view.h"
#include "common/base/exit_codes.h"

namespace diloco {

// Returns the exit code of a tool that works on this machine alone: 2 for what
// the caller gave (flags, files, data), 75 for a full disk or a GPU that may
// recover, and 1 for the rest.
int ExitCodeOfTool(const absl::Status& status);

// The flags on a command line, as opposed to those left at their defaults.
struct GivenFlags {
  std::string command;
  std::set<std::string> names;  // Without dashes.

  bool WasSet(const std::string& name) const { return names.contains(name); }
  // Prints "--NAME has no effect `when`" for each of `unused` that was set.
  void WarnIfSet(const std::vector<const char*>& unused,
                 absl::string_view when) const;
};

}  // namespace diloco

#endif  // WORKER_TOOLS_TOOL_H_
