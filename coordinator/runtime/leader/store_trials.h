// Signs the URLs with which `diloco-worker doctor` tests the store.
#ifndef COORDINATOR_RUNTIME_LEADER_STORE_TRIALS_H_
#define COORDINATOR_RUNTIME_LEADER_STORE_TRIALS_H_

#include "absl/status/statusor.h"
#include "common/bucket/store_trial.h"
#include "coordinator/runtime/run_context.h"

namespace diloco {

// Returns the URLs for one trial, or none for a local run. All trials upload
// the same object under round 0, which no run has, so they add at most one
// object to the bucket, and the next sweep deletes it. This function is
// thread-safe, and may wait for the store.
absl::StatusOr<StoreTrial> SignStoreTrial(const RunContext& run);

}  // namespace diloco

#endif  // COORDINATOR_RUNTIME_LEADER_STORE_TRIALS_H_
