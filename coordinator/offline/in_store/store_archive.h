// Reads the versions of a run from the objects of its store, or of its backup.
// `archive` is the journal that belongs to the bucket.
#ifndef COORDINATOR_OFFLINE_IN_STORE_STORE_ARCHIVE_H_
#define COORDINATOR_OFFLINE_IN_STORE_STORE_ARCHIVE_H_

#include <cstdint>
#include <map>
#include <tuple>
#include <vector>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "common/bucket/bucket.h"
#include "coordinator/offline/run_archive.h"
#include "coordinator/remote/manifest.h"
#include "coordinator/remote/object_names.h"
#include "coordinator/versions/replayer.h"

namespace diloco {

// Not thread-safe. `archive` and `bucket` must outlive the object.
class StoreArchive {
 public:
  // Lists the bucket's manifests.
  static absl::StatusOr<StoreArchive> Read(const RunArchive& archive,
                                           Bucket& bucket);

  // The files that the journal knows and that had a manifest, oldest first
  // within a fragment. The newest snapshots are listed even without one.
  std::vector<VersionPart> Parts() const;
  // Returns the versions for which Parts includes both files of the snapshot.
  Restorable Snapshots() const;
  // Returns the other snapshots that the journal retains, and for each whether
  // the bucket has slices of it. Those that have none were pruned or lost.
  absl::StatusOr<std::map<VersionIndex::Key, bool>> SnapshotsWithoutManifest()
      const;
  // Whether `part` is the model or outer state of a fragment's newest version.
  bool IsOfNewestSnapshot(const VersionPart& part) const;
  // Whether the bucket has no manifest of `part` now. Retention deletes a
  // manifest before its slices.
  bool IsGone(const VersionPart& part) const;

  // Returns DATA_LOSS unless the manifest has the journal's digest.
  absl::StatusOr<SliceManifest> Manifest(const VersionPart& part) const;
  // Reads every slice, a few at a time, and checks the model's digest.
  absl::Status Check(const VersionPart& part) const;

  // Both methods return NOT_FOUND unless Snapshots has the version.
  absl::Status CheckSnapshot(uint32_t fragment, uint64_t version) const;
  absl::StatusOr<FragmentValues> Values(uint32_t fragment,
                                        uint64_t version) const;

 private:
  using Key = std::tuple<uint32_t, uint64_t, VersionPart::Kind>;

  StoreArchive(const RunArchive& archive, Bucket& bucket)
      : archive_(&archive), bucket_(&bucket) {}
  absl::StatusOr<VersionPart> Find(uint32_t fragment, uint64_t version,
                                   VersionPart::Kind kind) const;
  absl::Status CheckModelDigest(const VersionPart& part,
                                const Digest& found) const;

  const RunArchive* archive_;
  Bucket* bucket_;
  std::map<Key, VersionPart> parts_;
};

inline constexpr char kNoManifest[] =
    "a manifest is missing; a coordinator writes it again if the slices are "
    "whole";

// Reads every slice, a few at a time.
absl::Status CheckSlices(Bucket& bucket, const SliceManifest& manifest);

}  // namespace diloco

#endif  // COORDINATOR_OFFLINE_IN_STORE_STORE_ARCHIVE_H_
