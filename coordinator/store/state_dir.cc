#include "coordinator/store/state_dir.h"

#include "absl/status/statusor.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/strip.h"
#include "common/base/status_macros.h"

namespace diloco {

absl::Status CheckIsLocal(FileSystem* fs, const std::string& state_dir,
                          const std::string& instead) {
  if (!fs->Exists(JoinPath(state_dir, kStoreMark))) return absl::OkStatus();
  return absl::FailedPreconditionError(absl::StrCat(
      state_dir, " is only the cache of a run in a store; ", instead));
}

bool IsStoreBackup(FileSystem* fs, const std::string& dir) {
  return fs->Exists(JoinPath(dir, kBackupMark)) &&
         fs->Exists(JoinPath(dir, kBackupObjects));
}

absl::Status CheckMayCacheStore(FileSystem* fs, const std::string& state_dir) {
  if (IsStoreBackup(fs, state_dir)) return CheckMayGoOn(fs, state_dir);
  if (fs->Exists(JoinPath(state_dir, kStoreMark)) ||
      !(fs->Exists(JoinPath(state_dir, SegmentName(1))) ||
        fs->Exists(JoinPath(state_dir, kJournalHead)))) {
    return absl::OkStatus();
  }
  return absl::FailedPreconditionError(
      absl::StrCat(state_dir,
                   " holds a run without a store; to move it into one, name "
                   "another state.dir and run dilococtl fork"));
}

absl::Status CheckMayGoOn(FileSystem* fs, const std::string& state_dir) {
  if (IsStoreBackup(fs, state_dir)) {
    return absl::FailedPreconditionError(absl::StrCat(
        state_dir,
        " is a backup: dilococtl restore --config writes it to a store"));
  }
  if (fs->Exists(JoinPath(state_dir, kBackupMark))) {
    return absl::FailedPreconditionError(absl::StrCat(
        state_dir,
        " is a backup: dilococtl restore makes a state directory of it"));
  }
  const std::string superseded = JoinPath(state_dir, kSupersededMark);
  if (!fs->Exists(superseded)) return absl::OkStatus();
  ASSIGN_OR_RETURN(const std::string why, ReadFile(fs, superseded));
  return absl::FailedPreconditionError(
      absl::StrCat(superseded, ": ", absl::StripSuffix(why, "\n"),
                   ". Use the other state directory. If that is lost, run "
                   "dilococtl restore on this one"));
}

}  // namespace diloco
