// Collectives on PyTorch's c10d. No torch in this header.
#ifndef WORKER_TRAIN_ISLAND_C10D_GROUP_H_
#define WORKER_TRAIN_ISLAND_C10D_GROUP_H_

#include <memory>
#include <string>

#include "absl/status/statusor.h"
#include "worker/train/collectives.h"

namespace diloco {

absl::StatusOr<std::unique_ptr<Collectives>> ConnectGloo(
    const GroupAddress& address);

// Works like ConnectGloo, with the backend that the NCCL plug-in makes, on the
// current GPU.
absl::StatusOr<std::unique_ptr<Collectives>> ConnectNccl(
    const GroupAddress& address);
// Whether that plug-in loads.
absl::Status CheckNccl();

// Whether a thread of this process is connecting a group or waiting for one of
// its collectives. On a GPU, the waiting happens elsewhere.
bool WaitsInCollective();

// torchrun's agent holds MASTER_PORT, so rank 0 announces its own port in the
// agent's store. A `port` of 0 reads it instead: the result is then 0 if there
// is none yet, and may be that of an earlier attempt.
absl::StatusOr<int> ExchangePort(const std::string& store_host, int store_port,
                                 int port);

}  // namespace diloco

#endif  // WORKER_TRAIN_ISLAND_C10D_GROUP_H_
