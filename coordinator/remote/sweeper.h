// Deletes the objects that a run no longer retains, on a thread of its own.
//
// A round costs the same at any age of the run: dropped files are deleted by
// name, and only the newest rounds' uploads are listed. A search of all keys
// finds what crashes, rollbacks and late writers have left. It takes a few
// pages at a time, begins when a leader first publishes a version, and recurs
// rarely.
#ifndef COORDINATOR_REMOTE_SWEEPER_H_
#define COORDINATOR_REMOTE_SWEEPER_H_

#include <array>
#include <atomic>
#include <cstdint>
#include <functional>
#include <map>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "common/base/mutex.h"
#include "common/base/threads.h"
#include "common/bucket/bucket.h"
#include "coordinator/remote/manifest_cache.h"
#include "coordinator/store/version_store.h"

namespace diloco {

// One pass over all keys of a fragment, which deletes what `versions` does not
// retain. It spares the uploads of the newest version's round and everything of
// later rounds, so an index that is out of date does no harm.
class LeftoverSearch {
 public:
  // The rounds up to `settled_round` are over as well. After a rollback, they
  // include those that it undid.
  LeftoverSearch(Bucket& bucket, const VersionStore& versions,
                 uint32_t fragment, uint64_t settled_round = 0)
      : bucket_(bucket),
        versions_(versions),
        fragment_(fragment),
        settled_round_(settled_round) {}

  // Handles the next page of keys. It may be repeated after an error.
  absl::Status Continue();
  bool done() const { return prefix_ == kPrefixes.size(); }

  uint64_t listed() const { return listed_; }
  uint64_t deleted() const { return deleted_; }

 private:
  // Manifests go first, so that a file is whole as long as it has one.
  static constexpr std::array kPrefixes = {+kManifestObjects, +kUploadObjects,
                                           +kVersionObjects};

  absl::Status DeleteLeftovers(const Bucket::Page& page);

  Bucket& bucket_;
  const VersionStore& versions_;
  const uint32_t fragment_;
  const uint64_t settled_round_;
  size_t prefix_ = 0;
  std::string after_;
  uint64_t creation_ =
      0;  // The claim that wrote version 0; earlier ones failed.
  uint64_t listed_ = 0, deleted_ = 0;
};

// Takes every file that the run can continue without out of `versions`, except
// for those of `models`.
void DropAllBut(const std::vector<KeptModel>& models, VersionStore& versions);

// Deletes the fragment's objects that `versions` does not retain. It writes
// nothing, and is safe beside a leader. Returns the number of deleted objects.
absl::StatusOr<uint64_t> PruneFragment(Bucket& bucket,
                                       const VersionStore& versions,
                                       uint32_t fragment,
                                       uint64_t settled_round = 0);

// Thread-safe.
class Sweeper {
 public:
  // `on_error` is called for each sweep that fails.
  Sweeper(
      Bucket& bucket, const VersionStore& versions, ManifestCache& manifests,
      Threads* threads, std::function<void()> on_error = [] {});
  ~Sweeper();

  // Call it when a version of the fragment is durable, with the files that its
  // record drops.
  void Request(uint32_t fragment, const std::vector<VersionPart>& dropped);
  void Stop();
  // Returns the store's answer while it refuses a sweep, and otherwise "".
  std::string refusal() const;

 private:
  // Only the sweeper's thread uses a Fragment.
  struct Fragment {
    std::vector<VersionPart> dropped;
    std::optional<uint64_t> uploads_from;  // Earlier rounds have been swept.
    std::optional<LeftoverSearch> search;
    uint64_t search_at = 0;  // The round that begins the next search.
  };

  void Loop();
  void Note(uint32_t fragment, const absl::Status& swept);
  absl::Status DeleteDropped(std::vector<VersionPart>& dropped);
  absl::Status DeleteUploads(uint32_t fragment, Fragment& state);
  absl::Status Search(uint32_t fragment, Fragment& state);

  Bucket& bucket_;
  const VersionStore& versions_;
  ManifestCache& manifests_;
  const std::function<void()> on_error_;
  mutable Mutex mu_;
  std::map<uint32_t, std::string> refusals_ ABSL_GUARDED_BY(mu_);
  WaitPoint wake_;
  std::map<uint32_t, std::vector<VersionPart>> wanted_ ABSL_GUARDED_BY(mu_);
  std::atomic<bool> stopping_ = false;
  std::unique_ptr<Threads::Thread> thread_;
};

}  // namespace diloco

#endif  // COORDINATOR_REMOTE_SWEEPER_H_
