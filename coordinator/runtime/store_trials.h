// Signs the URLs with which `diloco-worker doctor` tries the store.
#ifndef COORDINATOR_RUNTIME_STORE_TRIALS_H_
#define COORDINATOR_RUNTIME_STORE_TRIALS_H_

#include "absl/status/statusor.h"
#include "common/bucket/store_trial.h"
#include "coordinator/runtime/run_context.h"

namespace diloco {

// All trials share one upload of round 0, which no run has. So they add at most
// one object to the bucket, and the next sweep deletes it. Thread-safe; it
// may ask the store.
absl::StatusOr<StoreTrial> SignStoreTrial(const RunContext& run);

}  // namespace diloco

#endif  // COORDINATOR_RUNTIME_STORE_TRIALS_H_
