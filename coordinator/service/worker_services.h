// The gRPC services that workers and aggregators call. They authorise a caller,
// and leave a worker's call to coordinator/api.
#ifndef COORDINATOR_SERVICE_WORKER_SERVICES_H_
#define COORDINATOR_SERVICE_WORKER_SERVICES_H_

#include <array>
#include <memory>

#include "coordinator/service/handler.h"

namespace diloco {

// Returns the services Control, Blob and Store.
std::array<std::unique_ptr<grpc::Service>, 3> MakeWorkerServices(
    const ServiceContext& context);

}  // namespace diloco

#endif  // COORDINATOR_SERVICE_WORKER_SERVICES_H_
