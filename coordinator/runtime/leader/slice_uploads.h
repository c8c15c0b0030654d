// Handles the uploads of a run in a store. It signs the URLs of the slices that
// are still missing, has each slice validated, and accepts the update once all
// are good.
#ifndef COORDINATOR_RUNTIME_LEADER_SLICE_UPLOADS_H_
#define COORDINATOR_RUNTIME_LEADER_SLICE_UPLOADS_H_

#include <map>
#include <memory>
#include <vector>

#include "absl/status/statusor.h"
#include "common/base/mutex.h"
#include "common/io/digest.h"
#include "coordinator/runtime/uploads.h"

namespace diloco {

// SliceUploads is thread-safe. Send waits for the store and for the sequencer.
class SliceUploads {
 public:
  SliceUploads(RunContext& run, Uploads& uploads)
      : run_(run), uploads_(uploads) {}

  absl::StatusOr<SlicesOutcome> Send(const std::string& session,
                                     const UploadKey& key,
                                     const UpdateValue& value,
                                     const SliceReport& report);
  // Returns whether Send would again answer that validation is in progress. It
  // does not wait for the sequencer, which spares the sequencer the polls of
  // all waiting workers.
  bool IsValidating(const std::string& session, uint32_t fragment,
                    uint64_t round);
  void OnDurable(const Fact& fact);

 private:
  class Pending;
  struct Validating {
    UploadKey key;
    std::weak_ptr<Pending> pending;
  };

  // Returns null if the worker has begun too many different updates under
  // `key`.
  absl::StatusOr<std::shared_ptr<Pending>> FindOrOpen(
      const UploadKey& key, const UpdateValue& value,
      const std::vector<Digest>& digests, bool sketch);
  absl::StatusOr<FinishOutcome> Conclude(const UploadKey& key,
                                         const UpdateValue& value,
                                         Pending& pending);

  RunContext& run_;
  Uploads& uploads_;
  Mutex mu_;
  std::map<UploadKey, std::shared_ptr<Pending>> pending_ ABSL_GUARDED_BY(mu_);
  // The keys of `validating_` have the session in place of the worker.
  std::map<UploadKey, Validating> validating_ ABSL_GUARDED_BY(mu_);
};

}  // namespace diloco

#endif  // COORDINATOR_RUNTIME_LEADER_SLICE_UPLOADS_H_
