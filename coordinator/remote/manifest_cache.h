// The manifests of a leader's versions. Each is read when it is first needed,
// by the name and digest that the journal gives. The copies in memory and in
// the state directory only save requests: if one is missing, damaged or cannot
// be written, the store is asked.
#ifndef COORDINATOR_REMOTE_MANIFEST_CACHE_H_
#define COORDINATOR_REMOTE_MANIFEST_CACHE_H_

#include <cstdint>
#include <map>
#include <string>
#include <utility>
#include <vector>

#include "absl/status/statusor.h"
#include "common/base/mutex.h"
#include "common/base/threads.h"
#include "coordinator/remote/manifest.h"

namespace diloco {

// Thread-safe. Parts are given as in retention.h. NOT_FOUND and DATA_LOSS mean
// that the file is not retained or that its manifest is lost. Other errors are
// the store's.
class ManifestCache {
 public:
  // `elements` has the size of each fragment.
  ManifestCache(Bucket& bucket, const VersionStore& versions, Threads* threads,
                FileSystem* fs, std::string dir, std::vector<int64_t> elements)
      : bucket_(bucket),
        versions_(versions),
        threads_(threads),
        fs_(fs),
        dir_(std::move(dir)),
        elements_(std::move(elements)) {}

  // Stores the manifest of a version that is about to be published.
  absl::Status Save(const SliceManifest& manifest);

  absl::StatusOr<SliceManifest> Load(const VersionPart& part);
  // As Load, but it derives a lost manifest from all slices of the file.
  absl::StatusOr<SliceManifest> Recover(const VersionPart& part);
  // Bypasses the copies.
  absl::StatusOr<SliceManifest> ReadFromStore(const VersionPart& part);

  // Fills in the round of version 0, which the journal does not record.
  absl::StatusOr<VersionPart> NameInStore(VersionPart part);
  uint32_t fragments() const { return elements_.size(); }
  size_t slices(uint32_t fragment) const {
    return SliceCount(elements_[fragment]);
  }

  // RemoveFile and RemoveStaleFiles delete copies in the state directory, as
  // far as they can.
  void RemoveFile(const VersionPart& part);
  void RemoveStaleFiles();

 private:
  // Returns `manifest` if it is what the journal records of `named`.
  absl::StatusOr<SliceManifest> Checked(
      const VersionPart& named, absl::StatusOr<SliceManifest> manifest) const;
  absl::StatusOr<SliceManifest> Derive(const VersionPart& named);
  void Remember(const VersionPart& named, const SliceManifest& manifest);

  Bucket& bucket_;
  const VersionStore& versions_;
  Threads* const threads_;
  FileSystem* const fs_;
  const std::string dir_;
  const std::vector<int64_t> elements_;

  Mutex mu_;
  // The manifests of each fragment's newest versions.
  std::map<VersionPart, SliceManifest> recent_ ABSL_GUARDED_BY(mu_);
  // The round in the name of each fragment's version 0.
  std::map<uint32_t, uint64_t> first_round_ ABSL_GUARDED_BY(mu_);
};

// Gives a tool's mirror in `dir` the manifest of every file that its journal
// retains and the store has, and no other.
absl::Status CopyRetainedManifests(Bucket& bucket, Threads* threads,
                                   FileSystem* fs, const std::string& dir);

}  // namespace diloco

#endif  // COORDINATOR_REMOTE_MANIFEST_CACHE_H_
