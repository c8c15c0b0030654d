// `dilococtl verify`: every checksum and reference of a state directory.
#include "coordinator/offline/verify.h"

#include <cstdio>
#include <functional>
#include <memory>
#include <string>

#include "absl/strings/str_cat.h"
#include "common/base/status_macros.h"
#include "common/io/remove_tree.h"
#include "coordinator/cli/commands.h"
#include "coordinator/cli/message_json.h"
#include "coordinator/cli/run_source.h"
#include "coordinator/offline/in_store/store_backup.h"
#include "coordinator/offline/in_store/store_verify.h"

namespace diloco {
namespace {

void PrintFinding(const Finding& finding, bool as_json) {
  const bool good = finding.kind == Finding::Kind::kGood;
  if (as_json) {
    const nlohmann::ordered_json json = {{"good", good},
                                         {"what", finding.text}};
    std::printf("%s\n", JsonLine(json).c_str());
  } else if (!good) {
    std::printf("PROBLEM  %s\n", finding.text.c_str());
  }
  // Large images take a while.
  std::fflush(stdout);
}

std::string RemedyInStore(const StoreVerdict& verdict, const std::string& run) {
  if (verdict.good) return "";
  if (verdict.can_continue) {
    return "the run can continue, but those older versions are lost unless "
           "their objects are put back";
  }
  if (!verdict.intact_version.has_value()) {
    return "no version is intact, so put the objects back, or write a backup "
           "to an empty prefix with dilococtl restore";
  }
  return absl::StrCat(
      "a coordinator computes lost slices of the newest version again, so try "
      "one first. If it cannot continue, put back what is missing or damaged, "
      "or stop the coordinators and run "
      "dilococtl rollback ",
      run, " --to ", *verdict.intact_version);
}

// Returns what to do about the problems, or the empty text if there is none.
absl::StatusOr<std::string> VerifySource(
    const std::string& path,
    const std::function<void(const Finding&)>& report) {
  FileSystem* const fs = FileSystem::Posix();
  // A start needs the keys too, so they are fetched, checked and dropped.
  ASSIGN_OR_RETURN(const auto source,
                   RunSource::Open(path, RunSource::kSecrets));
  if (source->store() != nullptr) {
    RemoveTree(fs, JoinPath(source->dir(), "security"));
    ASSIGN_OR_RETURN(const StoreVerdict verdict,
                     VerifyStore(*source->store()->mirror, report));
    return RemedyInStore(verdict, path);
  }
  if (source->bucket() != nullptr) {
    ASSIGN_OR_RETURN(const bool good,
                     VerifyStoreBackup(fs, source->dir(), report));
    return good ? "" : "restore refuses this backup, so use another one";
  }
  ASSIGN_OR_RETURN(const bool good, VerifyStateDir(fs, source->dir(), report));
  return good ? ""
              : "restore the named files from a backup, or roll back to an "
                "intact version, which dilococtl restore --accept-loss finds";
}

absl::Status RunVerify(const Invocation& invocation) {
  int passed = 0, problems = 0, lost = 0;
  bool mixed = false;
  const auto report = [&](const Finding& finding) {
    ++(finding.kind == Finding::Kind::kGood ? passed : problems);
    if (finding.kind == Finding::Kind::kLost) ++lost;
    mixed |= finding.kind == Finding::Kind::kMixed;
    PrintFinding(finding, invocation.json);
  };
  ASSIGN_OR_RETURN(std::string remedy,
                   VerifySource(invocation.positional[0], report));
  if (remedy.empty() && mixed) {
    remedy =
        "salvage the damaged directory again with this release, or roll back "
        "to an earlier version. If the loss has recovered and you want to keep "
        "the model, dilococtl fork --continue gives a run without this problem";
  }
  if (remedy.empty() && lost > 0) {
    remedy =
        "all other versions are intact. Export or fork the missing ones from "
        "an earlier backup; dilococtl unpin --lost makes the run stop "
        "expecting "
        "them";
  }
  if (remedy.empty() && !invocation.json)
    std::printf("%s is intact: %d checks passed, which --json lists\n",
                invocation.positional[0].c_str(), passed);
  if (remedy.empty()) return absl::OkStatus();
  return absl::DataLossError(
      absl::StrCat(invocation.positional[0], ": ", problems,
                   problems == 1 ? " problem; " : " problems; ", remedy));
}

}  // namespace

CommandSpec VerifyCommand() {
  CommandSpec command;
  command.name = "verify";
  command.summary = "check the integrity of a state directory";
  command.positional = {"[DIR]"};
  command.details =
      "Reads every retained snapshot, change and update, recomputes the\n"
      "rounds whose updates remain, and compares digests with the journal.\n"
      "Read-only, and safe while the coordinator runs. Exits with 1 if it\n"
      "finds a problem, or if a version that the run keeps is missing.\n";
  command.details += kRunSourceHelp;
  command.example = "  dilococtl verify state\n";
  command.run = RunVerify;
  return command;
}

}  // namespace diloco
