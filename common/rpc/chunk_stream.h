// A ChunkStream over gRPC. One chunk is on its way while the caller prepares
// the next.
#ifndef COMMON_RPC_CHUNK_STREAM_H_
#define COMMON_RPC_CHUNK_STREAM_H_

#include <grpcpp/channel.h>

#include <memory>

#include "common/transfer/transport.h"

namespace diloco {

// Starts the call at once.
std::unique_ptr<ChunkStream> StartChunkStream(
    const std::shared_ptr<grpc::Channel>& channel, CallGroup* group,
    std::function<void()> on_connected = nullptr);

}  // namespace diloco

#endif  // COMMON_RPC_CHUNK_STREAM_H_
