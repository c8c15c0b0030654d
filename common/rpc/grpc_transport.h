// The Transport over gRPC. Its connections are made when they are first used.
// They stay open between transfers, because a new one takes a second to reach
// its rate on a long link.
#ifndef COMMON_RPC_GRPC_TRANSPORT_H_
#define COMMON_RPC_GRPC_TRANSPORT_H_

#include <memory>
#include <string>

#include "common/rpc/channel.h"
#include "common/transfer/transport.h"

namespace diloco {

// `target` is host:port. The transport presents the process's credentials.
std::unique_ptr<Transport> MakeGrpcTransport(std::string target,
                                             ChannelKind kind);

}  // namespace diloco

#endif  // COMMON_RPC_GRPC_TRANSPORT_H_
