// Versions on disk: fp32 images (theta and momentum) and update blobs, all
// immutable part files named by fragment and version and addressed by digest:
//   images/f00-v000008.theta  images/f00-v000008.momentum
//   blobs/f00-v000009.blob
// Files that a reader holds open stay readable when retention removes them;
// pinned ones stay, so that a reader whose connection broke can go on.
//
// A store run has none of these files. Its VersionStore only tells which ones
// the journal retains, and its methods that read, write or prune must not be
// called.
#ifndef COORDINATOR_STORE_VERSION_STORE_H_
#define COORDINATOR_STORE_VERSION_STORE_H_

#include <cstdint>
#include <map>
#include <memory>
#include <optional>
#include <set>
#include <string>
#include <utility>
#include <vector>

#include "absl/status/statusor.h"
#include "common/base/clock.h"
#include "common/base/mutex.h"
#include "common/io/file_system.h"
#include "common/protocol/remote_file.h"
#include "common/tensor/part_file.h"
#include "coordinator/core/kept_models.h"
#include "coordinator/store/version_index.h"

namespace diloco {

// Says which files of one fragment stay.
struct KeptFiles {
  // The recent ones stay from these versions on.
  uint64_t snapshots_from = 0, changes_from = 0;
  // Each kept model has one of these snapshots. If its version is later, the
  // changes and the rounds' uploads lead there.
  std::set<uint64_t> snapshots = {}, changes = {}, rounds = {};

  bool HasSnapshot(uint64_t version) const {
    return version >= snapshots_from || snapshots.contains(version);
  }
  bool HasChange(uint64_t version) const {
    return version >= changes_from || changes.contains(version);
  }
};

// For each fragment, these versions can be rebuilt with their outer state.
using Restorable = std::vector<std::set<uint64_t>>;

// Thread-safe.
class VersionStore {
 public:
  // Makes the VersionStore of a store run.
  VersionStore() = default;
  // `dir` is the state directory. A null `fs` means a store run.
  VersionStore(FileSystem* fs, std::string dir)
      : fs_(fs), dir_(std::move(dir)) {}

  bool in_store() const { return fs_ == nullptr; }

  // Files being written for a version: *.tmp until Publish.
  struct Pending {
    uint32_t fragment = 0;
    uint64_t version = 0;
    std::unique_ptr<WritableFile> blob;         // Null for version 0.
    std::unique_ptr<WritableFile> theta_image;  // Null without an image.
    std::unique_ptr<WritableFile> momentum_image;
  };
  // A file that an attempt before left is overwritten.
  absl::StatusOr<Pending> Create(uint32_t fragment, uint64_t version,
                                 bool with_blob, bool with_image);
  // Removes what Create left of a version that will not be committed, as far as
  // that goes.
  void Abandon(uint32_t fragment, uint64_t version);
  // Fsyncs, renames to the final names, fsyncs the directories. After an error
  // the version may be created again, but not after DATA_LOSS: a failed fsync
  // is final.
  absl::Status Commit(Pending pending);
  // The same for a registered version that was folded again: files that are
  // there with the registered digest are left alone.
  absl::Status Restore(Pending pending);

  // As VersionIndex::Learn. Files that retention removed long ago may come
  // again.
  void Learn(const Fact& fact);
  // Stops offering files that a store turns out not to have.
  void Drop(uint32_t fragment, const DroppedFiles& dropped);
  // Returns read(index), under the lock.
  template <typename Read>
  auto ReadIndex(const Read& read) const {
    MutexLock lock(&mu_);
    return read(std::as_const(index_));
  }
  // Each is empty if the index has none.
  VersionEntry Version(uint32_t fragment, uint64_t version) const;
  RoundEntry Round(uint32_t fragment, uint64_t round) const;
  // As VersionIndex::Models.
  std::vector<ModelVersion> Models() const;
  // The rounds before `round` will not be aggregated again, except `spared`.
  void ForgetRounds(uint32_t fragment, uint64_t round,
                    const std::set<uint64_t>& spared = {});
  // Forgets the versions that have no file, but never a fragment's newest. With
  // `ask_disk`, the disk says which files there are, and not the journal.
  void ForgetDeleted(bool ask_disk);

  // Whether the run still retains the version's blob or image.
  bool HasAnyFile(uint32_t fragment, uint64_t version) const;
  // Reads the version's change, and compares its digest.
  bool HasGoodChange(uint32_t fragment, uint64_t version) const;

  struct Found {
    std::string path;  // Empty in a store run.
    uint64_t bytes = 0;
  };
  // Absent also when the file is gone.
  std::optional<Found> Find(const Digest& digest) const;
  // The same by name. `suffix` is one of those in state_dir.h.
  std::optional<Found> Find(uint32_t fragment, uint64_t version,
                            absl::string_view suffix) const;
  // Finds by digest for a reader: retention leaves the file alone until then.
  std::optional<Found> FindAndPin(const Digest& digest, Instant until);

  using Step = RemoteFile;
  // The cheaper chain from `have` (absent: nothing) to `to`, pinned until then;
  // NOT_FOUND when retention removed what it needs.
  absl::StatusOr<std::vector<Step>> Resolve(uint32_t fragment,
                                            std::optional<uint64_t> have,
                                            uint64_t to, Instant pinned_until);

  // Pins the files of one download. A FindAndPin of any of them renews all, so
  // that the last files outlast the slow transfer of the first.
  void PinTogether(const std::vector<std::vector<Step>>& chains, Instant until);

  // The newest image whose two files are present and match their digests, not
  // newer than `at_most`; a damaged one is renamed *.broken with a warning and
  // the one before is taken. Fills theta and momentum. DATA_LOSS when there is
  // none; both are undefined then. Counts the damaged ones in `passed_over`.
  absl::StatusOr<uint64_t> LoadNewestImage(uint32_t fragment, uint64_t at_most,
                                           absl::Span<float> theta,
                                           absl::Span<float> momentum,
                                           uint64_t* passed_over = nullptr);

  // Returns the fragment's versions that have a snapshot, oldest first.
  std::vector<uint64_t> Snapshots(uint32_t fragment) const;
  // Returns those, and the versions to which changes and uploads lead from
  // them.
  std::set<uint64_t> RestorableOf(uint32_t fragment) const;
  Restorable AllRestorable() const;

  // Returns the files of `models`, the newest `recent` snapshots, and the
  // changes after the oldest of those.
  KeptFiles FilesToKeep(uint32_t fragment, uint64_t recent,
                        const std::vector<KeptModel>& models) const;
  // Deletes the fragment's other files, unless they are pinned beyond `now`.
  // Returns the versions of the deleted snapshots.
  absl::StatusOr<std::vector<uint64_t>> Prune(uint32_t fragment,
                                              const KeptFiles& kept,
                                              Instant now);

 private:
  using Key = VersionIndex::Key;

  std::string Path(Key key, const char* suffix) const;
  bool Exists(Key key, const char* suffix) const {
    return in_store() || fs_->Exists(Path(key, suffix));
  }
  void EraseEmptyEntries(uint32_t fragment) ABSL_EXCLUSIVE_LOCKS_REQUIRED(mu_);
  bool HasImage(Key key, const VersionEntry& entry) const;
  bool HasUploads(uint32_t fragment, uint64_t round) const
      ABSL_EXCLUSIVE_LOCKS_REQUIRED(mu_);
  // The blobs from `from` + 1 to `to`; absent when one is not there.
  std::optional<std::vector<Step>> BlobChain(uint32_t fragment, uint64_t from,
                                             uint64_t to) const
      ABSL_EXCLUSIVE_LOCKS_REQUIRED(mu_);
  std::optional<Found> FindLocked(const Digest& digest) const
      ABSL_EXCLUSIVE_LOCKS_REQUIRED(mu_);

  FileSystem* const fs_ = nullptr;
  const std::string dir_;
  mutable Mutex mu_;
  VersionIndex index_ ABSL_GUARDED_BY(mu_);
  // Until when a reader needs each file.
  std::map<Digest, Instant> pins_ ABSL_GUARDED_BY(mu_);
  std::map<std::set<Digest>, Instant> downloads_ ABSL_GUARDED_BY(mu_);
};

}  // namespace diloco

#endif  // COORDINATOR_STORE_VERSION_STORE_H_
