// Keeps a state directory as the cache of a run in a store. It has the journal
// in its local form, the run's small files, and for tools a manifest in place
// of each file of a version. Recovery and the offline tools therefore read it
// like any other.
#ifndef COORDINATOR_REMOTE_MIRROR_H_
#define COORDINATOR_REMOTE_MIRROR_H_

#include <cstdint>
#include <functional>
#include <map>
#include <memory>
#include <optional>
#include <string>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "common/base/clock.h"
#include "common/base/ids.h"
#include "common/base/random_source.h"
#include "common/base/threads.h"
#include "common/bucket/bucket.h"
#include "common/bucket/store_location.h"
#include "common/io/file_system.h"
#include "coordinator/store/journal.h"

namespace diloco {

class JournalObjects;
struct JournalSurvey;
class StoreLog;
namespace v1 {
class JournalGroup;
class StoreMark;
}  // namespace v1

struct MirrorOptions {
  Bucket* bucket = nullptr;  // Outlives the mirror.
  StoreLocation location;
  std::string dir;
  std::string run;  // The store must hold this run, or none. Empty allows any.
  uint64_t segment_bytes = Journal::kSegmentBytes;
  FileSystem* fs = FileSystem::Posix();
  Clock* clock = Clock::Real();
  Threads* threads = Threads::Real();
  RandomSource random_bytes = RandomBytes;
  bool with_secrets = true;  // Whether to fetch the directory `security`.
  // A coordinator's mirror starts from the stored summary if it is empty, and
  // puts back what the store has lost. A tool's has the whole journal, and
  // writes nothing.
  bool of_coordinator = false;
  // Given the directory's lock file, this tells it from any copy.
  std::function<std::string(const std::string& path)> identify_lock = nullptr;
};

// One thread at a time.
class Mirror {
 public:
  // Locks the directory. FAILED_PRECONDITION if it holds a local run.
  static absl::StatusOr<std::unique_ptr<Mirror>> Open(MirrorOptions options);
  ~Mirror();

  // Copies what the store has gained. It may be repeated after UNAVAILABLE or
  // PERMISSION_DENIED. FAILED_PRECONDITION: the store or the directory belongs
  // to another run. DATA_LOSS: the journal has a gap, or is damaged.
  absl::Status CatchUp();
  // Does what CatchUp does with as little as one request. Glance sees no gap,
  // and may stop at an object that has been packed.
  absl::Status Glance();
  // Makes the next CatchUp read the directory's journal again, which something
  // may have deleted meanwhile.
  void Reopen() { journal_.reset(); }
  // Copies the manifests of all retained files. Only tools need that, since a
  // coordinator has a ManifestCache.
  absl::Status CopyManifests();
  // Summarises the segments that have been sealed.
  void Summarise();
  // Follows this process's claim, and leaves the local journal to the caller.
  // CatchUp must not be called again, as later objects would be a successor's.
  absl::Status Adopt();
  // Lets the next start skip most of the journal. The local journal must have
  // all the records that the log has.
  absl::Status SaveProgress();

  // Whether a coordinator has finished creating the run.
  bool HasRun() const;
  // The name in the journal of whoever holds this very directory's lock.
  const std::string& writer() const { return writer_; }
  const JournalObjects& objects() const { return *objects_; }
  StoreLog& log() { return *log_; }
  const MirrorOptions& options() const { return options_; }

 private:
  explicit Mirror(MirrorOptions options);

  // A coordinator also puts back what the store has lost.
  absl::StatusOr<JournalSurvey> Survey() const;
  // Returns false while the store has no journal.
  absl::StatusOr<bool> Identify();
  absl::Status OpenJournal();
  // Empties the directory's journal, and may continue the stored summary.
  absl::Status StartJournal();
  absl::Status CopyRecords(bool quick);
  absl::Status AddRecords(const v1::JournalGroup& group, uint64_t& sequence);
  absl::Status CopyFiles();
  absl::Status SaveMark();

  const MirrorOptions options_;
  std::unique_ptr<FileLock> lock_;
  const std::unique_ptr<v1::StoreMark> mark_;
  std::string writer_;
  const std::unique_ptr<JournalObjects> objects_;
  std::unique_ptr<StoreLog> log_;
  std::unique_ptr<Journal> journal_;
  // The checksums of the local records that the log has yet to read, by
  // sequence number.
  std::map<uint64_t, uint32_t> unconfirmed_;
  // An error once a local record has differed from the store's.
  absl::Status diverged_;
  bool identified_ = false;
  uint32_t open_segment_ = 1;  // The first that is in no summary.
  // What is known to be in the directory, as a SHA-256 by path.
  std::map<std::string, std::string> files_;
};

// The store that a state directory is the cache of, if any.
absl::StatusOr<std::optional<StoreLocation>> StoreOfStateDir(
    FileSystem* fs, const std::string& dir);

}  // namespace diloco

#endif  // COORDINATOR_REMOTE_MIRROR_H_
