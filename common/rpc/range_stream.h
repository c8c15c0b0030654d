// A RangeStream over gRPC. One chunk arrives while the caller works on the one
// before.
#ifndef COMMON_RPC_RANGE_STREAM_H_
#define COMMON_RPC_RANGE_STREAM_H_

#include <grpcpp/channel.h>

#include <memory>

#include "common/transfer/transport.h"

namespace diloco {

// Starts the call at once.
std::unique_ptr<RangeStream> StartRangeStream(
    const std::shared_ptr<grpc::Channel>& channel, v1::ReadRequest request,
    CallGroup* group);

}  // namespace diloco

#endif  // COMMON_RPC_RANGE_STREAM_H_
