// Times and checks a sync without the network, for `diloco-worker doctor`.
#ifndef WORKER_SYNC_TRIAL_SYNC_H_
#define WORKER_SYNC_TRIAL_SYNC_H_

#include "absl/status/statusor.h"
#include "absl/time/time.h"
#include "worker/sync/trainer.h"

namespace diloco {

// Flattens the update of fragment 0, encodes it in fp16 into memory, merges it
// back as if it were the change, and hashes the result. Does all that twice,
// and returns the duration of the second pass. The model is of no use
// afterwards.
absl::StatusOr<absl::Duration> TimeTrialSync(Anchors& anchors);

// Repeats a sync of fragment 0 on a copy of the model in host memory. Returns
// INTERNAL unless the update, the global model and the weights have equal bits.
// `theta` is the global model that `trainer` has loaded.
absl::Status CompareSyncWithHost(Trainer& trainer,
                                 absl::Span<const float> theta);

}  // namespace diloco

#endif  // WORKER_SYNC_TRIAL_SYNC_H_
