// What every handler of the coordinator's services has at hand, and the opening
// of a unary call. Private to coordinator/service.
#ifndef COORDINATOR_SERVICE_HANDLER_H_
#define COORDINATOR_SERVICE_HANDLER_H_

#include <functional>
#include <memory>
#include <string>
#include <utility>

#include "absl/status/statusor.h"
#include "absl/strings/str_cat.h"
#include "common/base/executor.h"
#include "common/base/status_macros.h"
#include "common/rpc/unary_call.h"
#include "coordinator/api/worker_api.h"
#include "coordinator/runtime/coordinator.h"
#include "coordinator/service/download_budget.h"
#include "coordinator/service/gate.h"
#include "coordinator/service/write_order.h"
#include "google/protobuf/message_lite.h"

namespace diloco {

// Not owned; all outlive the server.
struct ServiceContext {
  Coordinator* coordinator = nullptr;
  WorkerApi* api = nullptr;
  CallTracker* tracker = nullptr;
  Executor* disk = nullptr;  // For what blocks.
  WriteOrder* order = nullptr;
  DownloadBudget* downloads = nullptr;
  std::function<void()> before_download;
  AccessControl* access = nullptr;  // Null in plain text.
  std::string warning = "";         // For the status.
};

// Most requests have this limit (proto/README.md).
inline constexpr size_t kSmallRequest = 4 << 10;

inline absl::Status CheckRequestSize(
    const google::protobuf::MessageLite& request, size_t limit) {
  const size_t bytes = request.ByteSizeLong();
  if (bytes <= limit) return absl::OkStatus();
  return absl::InvalidArgumentError(absl::StrCat(
      request.GetTypeName(), " has ", bytes, " bytes, the limit is ", limit));
}

// Opens a call, checks the request's size and its caller, and runs `start`,
// which hands the call on to whoever finishes it; an error it returns ends the
// call at once.
template <typename Start>
grpc::ServerUnaryReactor* HandleUnary(const ServiceContext& context,
                                      const grpc::CallbackServerContext& caller,
                                      const char* method,
                                      const google::protobuf::Message& request,
                                      size_t limit, Start start) {
  const std::shared_ptr<UnaryCall> call =
      UnaryCall::Start(context.tracker, method);
  absl::Status status = CheckRequestSize(request, limit);
  if (status.ok()) status = Gate(context.access, caller, method).Admit(request);
  if (status.ok()) status = CheckCallerProtocol(caller, method, request);
  if (status.ok()) status = start(call);
  if (!status.ok()) call->Finish(status);
  return call->reactor();
}

}  // namespace diloco

#endif  // COORDINATOR_SERVICE_HANDLER_H_
