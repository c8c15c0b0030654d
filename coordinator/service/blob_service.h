// The bulk plane over gRPC. Everything here touches the disk, so every handler
// goes through the executor.
#ifndef COORDINATOR_SERVICE_BLOB_SERVICE_H_
#define COORDINATOR_SERVICE_BLOB_SERVICE_H_

#include <utility>

#include "common/base/periodic_task.h"
#include "coordinator/service/blob_read.h"
#include "coordinator/service/blob_write.h"
#include "coordinator/service/handler.h"
#include "diloco/v1/blob.grpc.pb.h"

namespace diloco {

class BlobService final : public v1::Blob::CallbackService {
 public:
  explicit BlobService(ServiceContext context) : context_(std::move(context)) {}

  grpc::ServerUnaryReactor* BeginUpload(
      grpc::CallbackServerContext* context,
      const v1::BeginUploadRequest* request,
      v1::BeginUploadResponse* response) override {
    return HandleWorker(context_, *context, "BeginUpload", *request, response);
  }
  grpc::ServerReadReactor<v1::WriteChunk>* Write(
      grpc::CallbackServerContext* context,
      v1::WriteResponse* response) override {
    return StartWriteCall(context_, *context, response);
  }
  grpc::ServerUnaryReactor* FinishUpload(
      grpc::CallbackServerContext* context,
      const v1::FinishUploadRequest* request,
      v1::FinishUploadResponse* response) override {
    return HandleWorker(context_, *context, "FinishUpload", *request, response);
  }
  grpc::ServerWriteReactor<v1::ReadChunk>* Read(
      grpc::CallbackServerContext* context,
      const v1::ReadRequest* request) override {
    return StartReadCall(context_, *context, *request);
  }

 private:
  const ServiceContext context_;
  PeriodicTask expiry_{absl::Milliseconds(250),
                       [this] { context_.api->ExpireSlotWaits(); }};
};

}  // namespace diloco

#endif  // COORDINATOR_SERVICE_BLOB_SERVICE_H_
