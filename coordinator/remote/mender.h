// Notices objects of retained versions that the store has lost, and writes them
// again, on a thread of its own.
//
// A manifest comes from the cache or from the file's slices. A slice of the
// newest version is computed again from the version before it and the round's
// uploads. Files that are gone for good, as after `dilococtl prune`, are no
// longer offered, and the next published version records that.
#ifndef COORDINATOR_REMOTE_MENDER_H_
#define COORDINATOR_REMOTE_MENDER_H_

#include <atomic>
#include <cstdint>
#include <deque>
#include <functional>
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
#include "common/base/threads.h"
#include "coordinator/remote/manifest_cache.h"
#include "coordinator/remote/slice_work.h"

namespace diloco {

// Thread-safe. Parts are given as in retention.h.
class Mender {
 public:
  struct Options {
    Bucket& bucket;
    VersionStore& versions;
    ManifestCache& manifests;
    SliceWork& work;
    const Clock* clock;
    Threads* threads;
    // Returns the inputs of the step that made the part's version.
    std::function<absl::StatusOr<SlicedRound>(const VersionPart&)> inputs;
    // Returns whether this process has just been found to lead.
    std::function<bool()> still_leads;
    // Called for each file that has lost a slice for good.
    std::function<void(const VersionPart&)> on_loss = [](const VersionPart&) {};
  };
  struct Suspicion;

  explicit Mender(Options options)
      : options_(std::move(options)), changed_(options_.threads) {}
  ~Mender() { Stop(); }

  // Call it once `versions` has learnt the whole journal.
  void Start();
  // Stop the SliceWork first.
  void Stop();

  // Has a slice checked that a reader could not use. It does not block.
  std::shared_ptr<const Suspicion> Suspect(const VersionPart& part,
                                           size_t slice);
  // Waits up to `patience`, and returns nothing if the check is still running.
  // An error says that the slice is lost for good.
  std::optional<absl::Status> Verdict(const Suspicion& suspicion,
                                      absl::Duration patience);

  // Has a slice deleted that is in the way of an outer step, unless its version
  // is published first. It does not block.
  void Discard(const std::string& key);

  // Has the manifests of one more of the fragment's versions checked.
  void Patrol(uint32_t fragment);

  // Returns the files that were found to be gone since the last call. Returns
  // nothing until it is known which files an earlier release has deleted.
  std::optional<DroppedFiles> TakeMissing(uint32_t fragment);

 private:
  // The versions that the patrols of a fragment have yet to visit.
  struct Tour {
    uint64_t next = 0, end = 0;
  };

  void Loop();
  void Resolve(const std::shared_ptr<Suspicion>& suspicion);
  void RemoveUnpublished(const std::string& key);
  absl::Status CheckSlice(const VersionPart& part, size_t slice);
  absl::Status MendSlice(const VersionPart& part, size_t slice);
  // `found` is the result of CheckSlice.
  absl::Status MendIfLost(const VersionPart& part, size_t slice,
                          absl::Status found);
  absl::Status MendManifest(const VersionPart& part);
  absl::Status Recompute(VersionPart part, std::set<size_t> slices);
  // Deletes the slice if it is damaged, since no object is replaced.
  absl::Status RemoveIfDamaged(const SliceManifest& manifest, size_t slice);
  absl::Status CheckNextVersion(uint32_t fragment);
  absl::Status CheckNewestVersion(uint32_t fragment);
  // The slices that the store lacks of the retained files of a version.
  absl::StatusOr<std::map<VersionPart, std::set<size_t>>> MissingSlices(
      const VersionPart& part);
  // Lists all slices of the fragment, and drops the files that have none.
  absl::Status Survey(uint32_t fragment);
  void Drop(uint32_t fragment, const std::vector<VersionPart>& parts);

  const Options options_;
  std::atomic<bool> stopping_ = false;
  std::unique_ptr<Threads::Thread> thread_;
  // Only `thread_` uses `tours_` and `reported_`.
  std::map<uint32_t, Tour> tours_;  // The key is the fragment.
  std::set<VersionPart> reported_;  // The files that are lost.

  Mutex mu_;
  WaitPoint changed_;
  std::deque<std::shared_ptr<Suspicion>> suspicions_ ABSL_GUARDED_BY(mu_);
  std::set<std::string> discarded_ ABSL_GUARDED_BY(mu_);
  std::set<uint32_t> patrols_ ABSL_GUARDED_BY(mu_);
  std::set<uint32_t> unsurveyed_ ABSL_GUARDED_BY(mu_);
  std::map<uint32_t, DroppedFiles> missing_ ABSL_GUARDED_BY(mu_);
};

}  // namespace diloco

#endif  // COORDINATOR_REMOTE_MENDER_H_
