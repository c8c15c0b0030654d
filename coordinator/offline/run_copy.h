// A consistent copy of a state directory, also while its coordinator runs.
#ifndef COORDINATOR_OFFLINE_RUN_COPY_H_
#define COORDINATOR_OFFLINE_RUN_COPY_H_

#include <cstdint>
#include <functional>
#include <string>
#include <vector>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "common/io/file_system.h"
#include "coordinator/core/kept_models.h"

namespace diloco {

class RunArchive;
class TreeCopy;

struct RunCopy {
  struct LeftOut {
    uint32_t fragment = 0;
    uint64_t version = 0;
    std::string reason;
  };

  uint64_t records = 0;  // Of the journal.
  uint64_t version = 0;  // Of the first fragment.
  uint64_t files = 0;
  uint64_t bytes = 0;
  absl::Status damage;  // Of the journal; what was behind it is not copied.
  // These are the damaged files of older versions in a store.
  std::vector<LeftOut> left_out;
  // The run has promised to keep these models, and the copy lacks them.
  std::vector<KeptModel> missing;
};

struct CopyOptions {
  // Content of a file kBackupMark; empty: none.
  std::string mark;
  // Damaged files, and what is behind damage of the journal, are left out.
  bool accept_loss = false;
  // Without it, the copy has only the newest, the best and the pinned models.
  bool history = true;
};

// Where a run lives, other files would be in its way, and a copy of the whole
// would copy itself: INVALID_ARGUMENT when `out` lies in a state directory.
absl::Status CheckOutside(FileSystem* fs, const std::string& out);

// Calls `write` with a directory beside `out`, and renames that to `out` if the
// call succeeds. What an interrupted call left there is removed first.
// ALREADY_EXISTS unless `out` is vacant.
absl::StatusOr<RunCopy> WriteNewDirectory(
    FileSystem* fs, const std::string& out,
    const std::function<absl::StatusOr<RunCopy>(const std::string& dir)>&
        write);

// Whether the journal in `dir` still promises all of `models`. If not, the run
// has overtaken the copy that misses them, and another attempt can be whole.
bool AreStillPromised(FileSystem* fs, const std::string& dir,
                      const std::vector<KeptModel>& models);

// These copy the parts that local runs and runs in a store have in common.
absl::Status CopyJournal(const RunArchive& archive, TreeCopy& copy);
// The settings, and the files that the run file names.
absl::Status CopyInputs(FileSystem* fs, const std::string& state_dir,
                        TreeCopy& copy);

// Copies the journal up to its newest whole record, and every file that it
// names and that is there, to `out`, which must not exist; appears under that
// name only once all of it is durable and verified (VerifyRun). The files are
// opened first, so that retention does not take them meanwhile; a copy that it
// did overtake is begun again. `finish` may change each copy before it is
// verified.
// `progress` is told the bytes so far.
absl::StatusOr<RunCopy> CopyRun(
    FileSystem* fs, const std::string& state_dir, const std::string& out,
    const CopyOptions& options,
    const std::function<void(uint64_t bytes)>& progress,
    const std::function<absl::Status(const std::string& dir,
                                     const RunCopy& copy)>& finish);

// A copy with a mark: a coordinator does not start there, as two coordinators
// of one lineage would both count updates. RestoreBackup makes a state
// directory of it. RESOURCE_EXHAUSTED, before or during the copy, if the backup
// would not fit or would leave the run's disk without room.
absl::StatusOr<RunCopy> BackUp(
    FileSystem* fs, const std::string& state_dir, const std::string& out,
    const std::function<void(uint64_t bytes)>& progress, bool history = true);

}  // namespace diloco

#endif  // COORDINATOR_OFFLINE_RUN_COPY_H_
