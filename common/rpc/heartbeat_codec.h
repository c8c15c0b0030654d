// WorkerStatus to and from its fields of a heartbeat message.
#ifndef COMMON_RPC_HEARTBEAT_CODEC_H_
#define COMMON_RPC_HEARTBEAT_CODEC_H_

#include "absl/status/status.h"
#include "common/protocol/worker_status.h"
#include "diloco/v1/control.pb.h"

namespace diloco {

void EncodeWorkerStatus(const WorkerStatus& from, v1::ProgressReport* to);
absl::Status DecodeWorkerStatus(const v1::ProgressReport& from,
                                WorkerStatus* to);

}  // namespace diloco

#endif  // COMMON_RPC_HEARTBEAT_CODEC_H_
