// The calls of a run in a store, over gRPC.
#ifndef COORDINATOR_SERVICE_STORE_SERVICE_H_
#define COORDINATOR_SERVICE_STORE_SERVICE_H_

#include <utility>

#include "coordinator/service/handler.h"
#include "diloco/v1/store.grpc.pb.h"

namespace diloco {

class StoreService final : public v1::Store::CallbackService {
 public:
  explicit StoreService(ServiceContext context)
      : context_(std::move(context)) {}

  grpc::ServerUnaryReactor* SendSlices(
      grpc::CallbackServerContext* context,
      const v1::SendSlicesRequest* request,
      v1::SendSlicesResponse* response) override {
    return HandleWorker(context_, *context, "SendSlices", *request, response,
                        kSlicesRequest);
  }
  grpc::ServerUnaryReactor* LocateFile(
      grpc::CallbackServerContext* context,
      const v1::LocateFileRequest* request,
      v1::LocateFileResponse* response) override {
    return HandleWorker(context_, *context, "LocateFile", *request, response);
  }
  grpc::ServerUnaryReactor* TakeTask(grpc::CallbackServerContext* context,
                                     const v1::TakeTaskRequest* request,
                                     v1::TakeTaskResponse* response) override;

 private:
  // It holds the digests of a fragment of 250 B parameters.
  static constexpr size_t kSlicesRequest = 1 << 20;

  const ServiceContext context_;
  // For the calls that wait for neither the store nor the sequencer.
  ThreadPool quick_{"store", /*threads=*/2, /*max_queued=*/16384};
};

}  // namespace diloco

#endif  // COORDINATOR_SERVICE_STORE_SERVICE_H_
