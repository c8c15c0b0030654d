// The checks that a worker's request must pass before the coordinator sees it.
// An error names both sides of the difference.
#ifndef COORDINATOR_API_REQUEST_CHECKS_H_
#define COORDINATOR_API_REQUEST_CHECKS_H_

#include "absl/status/status.h"
#include "coordinator/runtime/coordinator.h"
#include "diloco/v1/blob.pb.h"
#include "diloco/v1/control.pb.h"

namespace diloco {

// Compares the protocol, the run, the tensors and the vocabulary.
absl::Status CheckJoin(const v1::JoinRequest& request,
                       const CoordinatorOptions& options);

// Returns FAILED_PRECONDITION if the update belongs to another run.
absl::Status CheckRun(const v1::UpdateKey& key, const v1::Fencing& fencing,
                      const Coordinator& coordinator);

}  // namespace diloco

#endif  // COORDINATOR_API_REQUEST_CHECKS_H_
