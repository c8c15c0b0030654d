#include "coordinator/service/worker_services.h"

#include <optional>
#include <utility>

#include "absl/strings/str_cat.h"
#include "common/base/ids.h"
#include "common/base/periodic_task.h"
#include "common/base/version.h"
#include "coordinator/remote/task_queue.h"
#include "coordinator/service/blob_read.h"
#include "coordinator/service/blob_write.h"
#include "diloco/v1/blob.grpc.pb.h"
#include "diloco/v1/control.grpc.pb.h"
#include "diloco/v1/store.grpc.pb.h"

namespace diloco {
namespace {

constexpr size_t kBeatRequest = 16 << 10;
// Bytes enough for over 100,000 data files.
constexpr size_t kJoinRequest = 7 << 19;
// Bytes enough for the digests of a fragment of 250 B parameters.
constexpr size_t kSlicesRequest = 1 << 20;
constexpr size_t kTaskRequest = 64 << 10;

// Opens a worker's call and hands it to the WorkerApi.
template <typename Request, typename Response>
grpc::ServerUnaryReactor* HandleWorker(
    const ServiceContext& context, const grpc::CallbackServerContext& caller,
    const char* method, const Request& request, Response* response,
    size_t limit = kSmallRequest) {
  return HandleUnary(
      context, caller, method, request, limit,
      [&](const std::shared_ptr<UnaryCall>& call) {
        return context.api->Handle({call, caller.peer()}, request, response);
      });
}

class ControlService final : public v1::Control::CallbackService {
 public:
  explicit ControlService(ServiceContext context)
      : context_(std::move(context)) {}

  grpc::ServerUnaryReactor* Join(grpc::CallbackServerContext* context,
                                 const v1::JoinRequest* request,
                                 v1::JoinResponse* response) override {
    return HandleWorker(context_, *context, "Join", *request, response,
                        kJoinRequest);
  }
  grpc::ServerUnaryReactor* Watch(grpc::CallbackServerContext* context,
                                  const v1::WatchRequest* request,
                                  v1::RunView* response) override {
    return HandleWorker(context_, *context, "Watch", *request, response);
  }
  grpc::ServerUnaryReactor* ReportProgress(
      grpc::CallbackServerContext* context, const v1::ProgressReport* request,
      v1::ProgressReply* response) override {
    return HandleWorker(context_, *context, "ReportProgress", *request,
                        response, kBeatRequest);
  }
  grpc::ServerUnaryReactor* ResolveFragment(
      grpc::CallbackServerContext* context, const v1::ResolveRequest* request,
      v1::ResolveResponse* response) override {
    return HandleWorker(context_, *context, "ResolveFragment", *request,
                        response);
  }
  grpc::ServerUnaryReactor* ReportEval(grpc::CallbackServerContext* context,
                                       const v1::EvalReport* request,
                                       v1::EvalReply* response) override {
    return HandleWorker(context_, *context, "ReportEval", *request, response);
  }
  grpc::ServerUnaryReactor* Leave(grpc::CallbackServerContext* context,
                                  const v1::LeaveRequest* request,
                                  v1::LeaveResponse* response) override {
    return HandleWorker(context_, *context, "Leave", *request, response);
  }

 private:
  const ServiceContext context_;
};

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
  grpc::ServerUnaryReactor* ReadText(grpc::CallbackServerContext* context,
                                     const v1::ReadTextRequest* request,
                                     v1::ReadTextResponse* response) override {
    return HandleWorker(context_, *context, "ReadText", *request, response);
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
                                     v1::TakeTaskResponse* response) override {
    return HandleUnary(
        context_, *context, "TakeTask", *request, kTaskRequest,
        [&](const std::shared_ptr<UnaryCall>& call) -> absl::Status {
          TaskQueue* const tasks = context_.coordinator->tasks();
          if (tasks == nullptr)
            return absl::FailedPreconditionError(
                "this run has no store, so it needs no aggregators");
          RETURN_IF_ERROR(ValidateName("aggregator", request->aggregator()));
          if (request->build() != BuildVersion()) {
            return absl::FailedPreconditionError(absl::StrCat(
                "an aggregator must have the coordinator's release, ",
                BuildVersion()));
          }
          const auto give = [call, response](std::optional<v1::Task> task) {
            bool given = false;
            call->Finish([&] {
              if (task.has_value())
                *response->mutable_task() = *std::move(task);
              given = true;
              return absl::OkStatus();
            });
            return given;
          };
          return quick_.Run([tasks, give, copy = *request] {
            if (copy.has_result())
              tasks->Finish(copy.aggregator(), copy.result());
            tasks->Take({copy.aggregator(), copy.validate_only(), give});
          });
        });
  }

 private:
  const ServiceContext context_;
  // For the calls that wait for neither the store nor the sequencer.
  ThreadPool quick_{"store", /*threads=*/2, /*max_queued=*/16384};
};

}  // namespace

std::array<std::unique_ptr<grpc::Service>, 3> MakeWorkerServices(
    const ServiceContext& context) {
  return {std::make_unique<ControlService>(context),
          std::make_unique<BlobService>(context),
          std::make_unique<StoreService>(context)};
}

}  // namespace diloco
