// Times the part of a sync that needs no network, for `diloco-worker doctor`.
#ifndef WORKER_SYNC_TRIAL_SYNC_H_
#define WORKER_SYNC_TRIAL_SYNC_H_

#include "absl/status/statusor.h"
#include "absl/time/time.h"
#include "worker/sync/anchors.h"

namespace diloco {

// Flattens the update of fragment 0, encodes it in fp16 into memory, merges it
// back as if it were the change, and hashes the result. It does all that twice,
// and returns the second time. The model is of no use afterwards.
absl::StatusOr<absl::Duration> TimeTrialSync(Anchors& anchors);

}  // namespace diloco

#endif  // WORKER_SYNC_TRIAL_SYNC_H_
