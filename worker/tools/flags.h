// Strict command-line flags for the worker's sub-commands: an unknown flag, a
// missing value or a value of the wrong type is an error that names the flag
// and the nearest known one. Used by every file pair of this directory.
//
//   Flags flags("tokenize", "Turns text into shards of token ids.");
//   flags.Text("in", &in, "text file, or JSON lines when it ends in .jsonl");
//   flags.Count("parts", &parts, "training shards");
//   if (auto code = flags.Parse(argc, argv)) return *code;
#ifndef WORKER_TOOLS_FLAGS_H_
#define WORKER_TOOLS_FLAGS_H_

#include <cstdint>
#include <optional>
#include <string>
#include <vector>

#include "absl/status/status.h"
#include "absl/strings/string_view.h"
#include "common/base/exit_codes.h"

namespace diloco {

// Of a tool that works on this machine alone: 2 for what the caller gave
// (flags, files, data), 75 for a full disk or a GPU that may recover, 1 for the
// rest.
int ExitCodeOfTool(const absl::Status& status);

// The variables hold the defaults, which --help shows, until Parse.
class Flags {
 public:
  Flags(std::string command, std::string summary);

  void Text(const char* name, std::string* value, const char* help);
  // A comma-separated list. Repeating the flag adds to it, as do further
  // arguments, such as those that a shell makes of a pattern.
  void List(const char* name, std::string* value, const char* help);
  // --threads: a count, or "auto".
  void Threads(uint64_t* value, const char* help);
  void Count(const char* name, uint64_t* value, const char* help,
             uint64_t min = 0, uint64_t max = UINT64_MAX);
  // The count `name` also takes "auto", which stands for the result of `find`.
  void AllowAuto(const char* name, uint64_t (*find)());
  void Real(const char* name, double* value, const char* help);
  // Alone it means true; or --name=false.
  void Switch(const char* name, bool* value, const char* help);
  // The text flag `name` must be given.
  void Require(const char* name);

  // `argv[0]` is the sub-command. "--name value" or "--name=value". nullopt: go
  // on; otherwise the exit code, after printing help or the error.
  std::optional<int> Parse(int argc, char** argv);
  bool WasSet(absl::string_view name) const;
  // Prints "--NAME has no effect `when`" for each of `names` that was set.
  void WarnIfSet(const std::vector<const char*>& names,
                 absl::string_view when) const;

 private:
  enum class Kind { kText, kList, kCount, kThreads, kReal, kSwitch };
  struct Flag {
    Kind kind;
    std::string name;
    void* value;
    std::string help;
    uint64_t min = 0;  // Of a count.
    uint64_t max = UINT64_MAX;
    bool required = false;
    bool set = false;
    uint64_t (*find)() = nullptr;
  };

  Flag* Find(absl::string_view name);
  // An error message, empty when all is well.
  std::string ParseAll(int argc, char** argv);
  std::string Store(Flag& flag, absl::string_view text);
  void PrintHelp() const;

  const std::string command_;
  const std::string summary_;
  std::vector<Flag> flags_;
};

}  // namespace diloco

#endif  // WORKER_TOOLS_FLAGS_H_
