// Names within a state directory; what stands in them: README.md.
#ifndef COORDINATOR_STORE_STATE_DIR_H_
#define COORDINATOR_STORE_STATE_DIR_H_

#include <cstdint>
#include <string>

#include "absl/status/status.h"
#include "absl/strings/str_format.h"
#include "common/io/file_system.h"

namespace diloco {

// A segment of the journal, from 1 on, and which is the newest.
inline std::string SegmentName(uint32_t number) {
  return absl::StrFormat("journal-%06d.log", number);
}
inline constexpr char kJournalHead[] = "journal.head";
inline constexpr char kSummaryFile[] = "journal.summary";
inline constexpr char kHistoryFile[] = "history.json";
inline constexpr char kLockName[] = "LOCK";
// Settings in words: those of the run's creation, and those of the run file at
// the last start.
inline constexpr char kSettingsFile[] = "settings.txt";
inline constexpr char kRunFileSettings[] = "run_file.txt";
// Only in backups: a coordinator refuses to start there.
inline constexpr char kBackupMark[] = "BACKUP";
// Only in the backup of a run in a store.
inline constexpr char kBackupObjects[] = "objects";
inline constexpr char kBackupChecksums[] = "SHA256SUMS";
// Written when a caller knew of a later coordinator of the same run; says
// which.
inline constexpr char kSupersededMark[] = "SUPERSEDED";
// Only in the cache of a run in a store.
inline constexpr char kStoreMark[] = "STORE";
inline constexpr char kSpoolDir[] = "spool";
inline constexpr char kImageDir[] = "images";
inline constexpr char kBlobDir[] = "blobs";

// The files that a version can have.
inline constexpr char kThetaSuffix[] = ".theta";
inline constexpr char kMomentumSuffix[] = ".momentum";
inline constexpr char kBlobSuffix[] = ".blob";
// These endings follow such a suffix until the file is committed, and once the
// file has been found damaged.
inline constexpr char kStagedSuffix[] = ".tmp";
inline constexpr char kBrokenSuffix[] = ".broken";
inline std::string VersionFileName(uint32_t fragment, uint64_t version,
                                   const std::string& suffix) {
  return absl::StrFormat("%s/f%02d-v%06d%s",
                         suffix == kBlobSuffix ? kBlobDir : kImageDir, fragment,
                         version, suffix);
}

// FAILED_PRECONDITION, with what to do, when one of the marks stands there: the
// run must not go on in this directory.
absl::Status CheckMayGoOn(FileSystem* fs, const std::string& state_dir);
// FAILED_PRECONDITION if the directory is only the cache of a store. `instead`
// says what to do.
absl::Status CheckIsLocal(FileSystem* fs, const std::string& state_dir,
                          const std::string& instead);
bool IsStoreBackup(FileSystem* fs, const std::string& dir);
// FAILED_PRECONDITION if the directory holds a local run.
absl::Status CheckMayCacheStore(FileSystem* fs, const std::string& state_dir);
inline constexpr char kNameTheStore[] =
    "name that store in the run file; dilococtl fork makes a local run of it";

}  // namespace diloco

#endif  // COORDINATOR_STORE_STATE_DIR_H_
