// Makes the CoordinatorClient that talks gRPC. It has one connection for
// control calls, and as many for transfers as the link needs.
#ifndef WORKER_TRANSPORT_GRPC_PORT_H_
#define WORKER_TRANSPORT_GRPC_PORT_H_

#include <memory>
#include <string>

#include "absl/status/statusor.h"
#include "worker/transport/coordinator_client.h"

namespace diloco {

// Returns INVALID_ARGUMENT unless `address` is host:port. The port connects
// when it is first used, so an absent coordinator shows in the first call.
absl::StatusOr<std::unique_ptr<CoordinatorPort>> MakeGrpcPort(
    const std::string& address, ClientOptions options = {});

}  // namespace diloco

#endif  // WORKER_TRANSPORT_GRPC_PORT_H_
