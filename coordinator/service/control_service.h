// Serves the control plane over gRPC. It holds no state of its own.
#ifndef COORDINATOR_SERVICE_CONTROL_SERVICE_H_
#define COORDINATOR_SERVICE_CONTROL_SERVICE_H_

#include "coordinator/service/handler.h"
#include "diloco/v1/control.grpc.pb.h"

namespace diloco {

class ControlService final : public v1::Control::CallbackService {
 public:
  explicit ControlService(ServiceContext context) : context_(context) {}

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

}  // namespace diloco

#endif  // COORDINATOR_SERVICE_CONTROL_SERVICE_H_
