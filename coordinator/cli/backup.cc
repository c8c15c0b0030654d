// `dilococtl backup`: a consistent copy of a state directory.
#include <cstdio>
#include <string>

#include "absl/strings/str_cat.h"
#include "common/base/environment.h"
#include "common/base/logging.h"
#include "common/base/status_macros.h"
#include "common/io/path.h"
#include "common/io/remove_tree.h"
#include "coordinator/access/recovery_key.h"
#include "coordinator/cli/commands.h"
#include "coordinator/cli/format.h"
#include "coordinator/cli/message_json.h"
#include "coordinator/cli/new_owner.h"
#include "coordinator/cli/progress.h"
#include "coordinator/cli/run_source.h"
#include "coordinator/offline/in_store/store_backup.h"
#include "coordinator/offline/run_copy.h"
#include "coordinator/store/state_dir.h"

namespace diloco {
namespace {

absl::StatusOr<RunCopy> BackUpSource(const RunSource& source,
                                     const std::string& out, bool history) {
  FileSystem* const fs = FileSystem::Posix();
  // An earlier release has not encrypted the keys. A new recovery key must go
  // neither into a temporary mirror nor into a backup.
  if (source.store() != nullptr
          ? !Env(kRecoveryKeyVariable).empty()
          : !fs->Exists(JoinPath(source.dir(), kBackupMark))) {
    const KeepOwner owner(source.dir());
    RETURN_IF_ERROR(WithContext(EncryptKeys(source.dir()),
                                "cannot encrypt the run's keys, without which "
                                "a restore needs a new CA"));
  }
  const CopyProgress progress;
  if (source.store() == nullptr)
    return BackUp(fs, source.dir(), out, progress.callback(), history);
  if (!history)
    return absl::InvalidArgumentError(
        "--no-history needs a run without a store; omit it");
  return BackUpStore(*source.store()->mirror, out, progress.callback());
}

absl::Status RunBackup(const Invocation& invocation) {
  const std::string out = invocation.Get("out");
  if (out.empty()) {
    return absl::InvalidArgumentError(
        "backup needs --out DIR, a directory that does not exist yet");
  }
  FileSystem* const fs = FileSystem::Posix();
  // Beside the backup, the next attempt finds and removes the mirror of a store
  // that an interrupted one left.
  const std::string mirror = WithoutSlash(out) + ".mirror";
  RemoveLeftBeside(fs, mirror);
  ASSIGN_OR_RETURN(
      const auto source,
      RunSource::Open(invocation.positional[0], RunSource::kSecrets,
                      NewNameBeside(fs, mirror)));
  ASSIGN_OR_RETURN(const RunCopy result,
                   BackUpSource(*source, out, !invocation.Has("no-history")));
  const bool has_keys =
      fs->Exists(JoinPath(out, EncryptedCopyOf(kFencingKeyFile)));
  if (!has_keys && fs->Exists(JoinPath(out, kCaCertificateFile))) {
    DILOCO_LOG(WARNING) << "the run has no recovery key yet, so this backup "
                           "restores under a new CA; start the run's "
                           "coordinator, and back up again";
  }
  auto left_out = nlohmann::ordered_json::array();
  for (const RunCopy::LeftOut& file : result.left_out) {
    DILOCO_LOG(WARNING) << "the backup leaves out a file of version "
                        << file.version << " of fragment " << file.fragment
                        << ": " << file.reason;
    left_out.push_back({{"fragment", file.fragment},
                        {"version", file.version},
                        {"reason", file.reason}});
  }
  auto missing = nlohmann::ordered_json::array();
  for (const KeptModel& kept : result.missing) {
    DILOCO_LOG(WARNING) << "the backup lacks kept " << kept.Describe();
    missing.push_back(kept.model.version);
  }
  const bool complete = left_out.empty() && missing.empty();
  if (invocation.json) {
    nlohmann::ordered_json json;
    json["out"] = out;
    json["version"] = result.version;
    json["records"] = result.records;
    json["files"] = result.files;
    json["bytes"] = result.bytes;
    json["left_out"] = left_out;
    json["missing_versions"] = missing;
    json["complete"] = complete;
    std::printf("%s\n", JsonLine(json).c_str());
  } else {
    std::printf("%s: version %lu, %lu files, %s, verified%s\n", out.c_str(),
                static_cast<unsigned long>(result.version),
                static_cast<unsigned long>(result.files),
                FormatBytes(static_cast<double>(result.bytes)).c_str(),
                complete ? "" : ", but INCOMPLETE");
    if (has_keys)
      std::printf("%s\n", DescribeRecoveryKey(source->state_dir()).c_str());
  }
  if (complete || !invocation.Has("strict")) return absl::OkStatus();
  return absl::DataLossError(absl::StrCat(
      out, " can be restored, but lacks older versions; see dilococtl verify ",
      invocation.positional[0]));
}

}  // namespace

CommandSpec BackupCommand() {
  CommandSpec command;
  command.name = "backup";
  command.summary = "back up a run";
  command.positional = {"[DIR]"};
  command.flags = {
      {"out", "DIR", "output directory; new or empty (required)"},
      {"no-history", "", "copy only the newest, best and pinned models"},
      {"strict", "", "exit with 1 if an older version is missing or damaged"}};
  command.details =
      "Safe while the coordinator runs. The copy is consistent, and appears\n"
      "only after it has been verified. Leftovers of an interrupted backup\n"
      "are removed. To run from a backup, use restore. The run's keys are\n"
      "encrypted with DIR/recovery.key, which the backup does not hold.\n"
      "\n"
      "Write it to another disk. On the run's own disk, the backup is refused\n"
      "or stops as soon as it would leave too little room for the run.\n";
  command.details += kRunSourceHelp;
  command.example = "  dilococtl backup state --out /backup/state-monday\n";
  command.run = RunBackup;
  return command;
}

}  // namespace diloco
