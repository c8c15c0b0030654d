// Implements flags.h.
#include "worker/tools/flags.h"

#include <cstdio>

#include "absl/strings/numbers.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_format.h"
#include "absl/strings/strip.h"
#include "common/base/logging.h"
#include "common/base/resources.h"
#include "common/config/numbers.h"
#include "common/flags/command_line.h"
#include "common/flags/help.h"
#include "worker/limits.h"
#include "worker/sync/gpu_fault.h"

namespace diloco {

int ExitCodeOfTool(const absl::Status& status) {
  return IsGpuFault(status) ? kExitTemporary
                            : ExitCodeFor(ExitingProgram::kTool, status);
}

Flags::Flags(std::string command, std::string summary)
    : command_(std::move(command)), summary_(std::move(summary)) {}

void Flags::Text(const char* name, std::string* value, const char* help) {
  flags_.push_back({Kind::kText, name, value, help});
}
void Flags::List(const char* name, std::string* value, const char* help) {
  flags_.push_back({Kind::kList, name, value, help});
}
void Flags::Threads(uint64_t* value, const char* help) {
  flags_.push_back({Kind::kThreads, "threads", value, help, 1, kMaxThreads});
}
void Flags::Count(const char* name, uint64_t* value, const char* help,
                  uint64_t min, uint64_t max) {
  flags_.push_back({Kind::kCount, name, value, help, min, max});
}
void Flags::Real(const char* name, double* value, const char* help) {
  flags_.push_back({Kind::kReal, name, value, help});
}
void Flags::Switch(const char* name, bool* value, const char* help) {
  flags_.push_back({Kind::kSwitch, name, value, help});
}

void Flags::AllowAuto(const char* name, uint64_t (*find)()) {
  Find(name)->find = find;
}

void Flags::Require(const char* name) {
  Flag* flag = Find(name);
  DILOCO_CHECK(flag != nullptr) << name;
  flag->required = true;
}

Flags::Flag* Flags::Find(absl::string_view name) {
  for (Flag& flag : flags_) {
    if (flag.name == name) return &flag;
  }
  return nullptr;
}

bool Flags::WasSet(absl::string_view name) const {
  for (const Flag& flag : flags_) {
    if (flag.name == name) return flag.set;
  }
  return false;
}

void Flags::WarnIfSet(const std::vector<const char*>& names,
                      absl::string_view when) const {
  for (const char* name : names) {
    if (!WasSet(name)) continue;
    absl::FPrintF(stderr, "%s: --%s has no effect %s\n", command_, name, when);
  }
}

std::optional<int> Flags::Parse(int argc, char** argv) {
  for (int i = 1; i < argc; ++i) {
    const absl::string_view argument = argv[i];
    if (argument == "--help" || argument == "-h") {
      PrintHelp();
      return kExitOk;
    }
  }
  const std::string error = ParseAll(argc, argv);
  if (error.empty()) return std::nullopt;
  absl::FPrintF(stderr, "%s: %s (--help lists the flags)\n", command_, error);
  return kExitUsage;
}

std::string Flags::ParseAll(int argc, char** argv) {
  FlagSyntax syntax;
  for (const Flag& flag : flags_) {
    syntax[flag.name] = flag.kind == Kind::kSwitch ? FlagArity::kOptional
                        : flag.kind == Kind::kList ? FlagArity::kMany
                                                   : FlagArity::kOne;
  }
  auto line =
      ParseCommandLine(syntax, {argv + 1, argv + argc}, Positionals::kRefused);
  if (!line.ok())
    return std::string(absl::StripSuffix(line.status().message(), "."));
  for (Flag& flag : flags_) {
    for (const std::string& value : line->flags[flag.name]) {
      const std::string error = Store(flag, value);
      if (!error.empty()) return error;
      flag.set = true;
    }
  }
  for (const Flag& flag : flags_) {
    if (flag.required && !flag.set) {
      return absl::StrCat("--", flag.name, " is missing: ", flag.help);
    }
  }
  return "";
}

std::string Flags::Store(Flag& flag, absl::string_view text) {
  bool good = true;
  const char* expected = "";
  switch (flag.kind) {
    case Kind::kText: {
      std::string& value = *static_cast<std::string*>(flag.value);
      if (flag.set && value != text) {
        absl::FPrintF(stderr, "%s: --%s takes one value; ignoring \"%s\"\n",
                      command_, flag.name,
                      absl::string_view(flag.name) == "proxy" ? "..." : value);
      }
      value = std::string(text);
      break;
    }
    case Kind::kList: {
      std::string& value = *static_cast<std::string*>(flag.value);
      value = flag.set ? absl::StrCat(value, ",", text) : std::string(text);
      break;
    }
    case Kind::kThreads:
      if (text == "auto") {
        *static_cast<uint64_t*>(flag.value) = AutoThreads();
        break;
      }
      [[fallthrough]];
    case Kind::kCount: {
      uint64_t& value = *static_cast<uint64_t*>(flag.value);
      if (flag.find != nullptr && text == "auto") {
        value = flag.find();
        break;
      }
      expected = "a whole number from 0";
      good = absl::SimpleAtoi(text, &value) || ParseCount(text, &value).empty();
      if (good && (value < flag.min || value > flag.max)) {
        return absl::StrCat("--", flag.name, " is ", value, ", expected ",
                            flag.min, " to ", flag.max);
      }
      break;
    }
    case Kind::kReal:
      expected = "a number";
      good = absl::SimpleAtod(text, static_cast<double*>(flag.value));
      break;
    case Kind::kSwitch:
      expected = "true or false";
      good = text == "true" || text == "false";
      *static_cast<bool*>(flag.value) = text == "true";
      break;
  }
  if (good) return "";
  return absl::StrCat("--", flag.name, ": \"", text, "\" is not ", expected);
}

void Flags::PrintHelp() const {
  HelpRows rows;
  for (const Flag& flag : flags_) {
    const char* value = "";
    std::string shown;
    switch (flag.kind) {
      case Kind::kList:
      case Kind::kText:
        value = flag.kind == Kind::kList ? " LIST" : " VALUE";
        shown = *static_cast<const std::string*>(flag.value);
        break;
      case Kind::kThreads:
      case Kind::kCount:
        value = " N";
        shown = absl::StrCat(*static_cast<const uint64_t*>(flag.value));
        break;
      case Kind::kReal:
        value = " X";
        shown = absl::StrCat(*static_cast<const double*>(flag.value));
        break;
      case Kind::kSwitch:
        if (*static_cast<const bool*>(flag.value)) shown = "true";
        break;
    }
    std::string help = flag.help;
    if (flag.required) {
      help += " (required)";
    } else if (!shown.empty()) {
      absl::StrAppend(&help, " (default: ", shown, ")");
    }
    rows.emplace_back(absl::StrCat("--", flag.name, value), help);
  }
  rows.emplace_back("--help", "show this help");
  absl::PrintF("%s%s",
               HelpHeading("diloco-worker " + command_ + " [flags]", summary_),
               HelpSection("flags", rows));
}

}  // namespace diloco
