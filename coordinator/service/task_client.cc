#include "coordinator/service/task_client.h"

#include <cstdint>
#include <memory>
#include <optional>
#include <set>
#include <utility>

#include "absl/strings/str_cat.h"
#include "common/base/concurrently.h"
#include "common/base/ids.h"
#include "common/base/logging.h"
#include "common/base/mutex.h"
#include "common/base/periodic_task.h"
#include "common/base/shutdown.h"
#include "common/base/status_macros.h"
#include "common/base/threads.h"
#include "common/base/version.h"
#include "common/bucket/http_client.h"
#include "common/rpc/connection.h"
#include "common/rpc/status_codec.h"
#include "common/rpc/tls.h"
#include "coordinator/remote/run_task.h"
#include "coordinator/remote/task_queue.h"
#include "diloco/v1/store.grpc.pb.h"

namespace diloco {
namespace {

class TaskClient {
 public:
  TaskClient(std::string coordinator, const std::string& name)
      : coordinator_(std::move(coordinator)),
        name_(absl::StrCat(name.substr(0, 54), "-", ToHex(RandomBytes(4)))),
        connection_(coordinator_, ChannelKind::kControl) {}

  absl::Status Run() {
    const PeriodicTask canceller(absl::Milliseconds(100), [this] {
      MutexLock lock(&mu_);
      if (!ShutdownRequested()) return;
      for (grpc::ClientContext* call : calls_) call->TryCancel();
    });
    return Concurrently(
        Threads::Real(), kTaskLoops, kTaskLoops,
        [this](size_t loop) { return Loop(loop >= kAggregatingLoops); });
  }

 private:
  absl::Status Loop(bool validate_only) {
    const SliceRoute route = {&http_, Threads::Real(),
                              [](uint64_t) { return !ShutdownRequested(); }};
    v1::TakeTaskRequest request;
    request.set_aggregator(name_);
    request.set_build(BuildVersion());
    request.set_validate_only(validate_only);
    while (!ShutdownRequested()) {
      v1::TakeTaskResponse response;
      absl::Status status = Call(request, &response);
      if (absl::IsPermissionDenied(status)) {
        RequestShutdown();
        return status;
      }
      if (!status.ok()) {
        WaitForShutdown(absl::Seconds(1));
        continue;
      }
      request.clear_result();
      if (!response.has_task()) continue;
      *request.mutable_result() = RunTask(response.task(), route);
      if (request.result().code() == 0 || ShutdownRequested()) continue;
      DILOCO_LOG(WARNING) << "a task failed error=\""
                          << request.result().message() << "\"";
      // The wait makes an aggregator that cannot reach the store leave tasks to
      // others.
      if (absl::IsUnavailable(StatusOfResult(request.result())))
        WaitForShutdown(absl::Seconds(1));
    }
    return absl::OkStatus();
  }

  absl::Status TakeTask(const v1::TakeTaskRequest& request,
                        v1::TakeTaskResponse* response) {
    ASSIGN_OR_RETURN(
        const auto channel,
        connection_.Get(absl::InfiniteDuration(), ShutdownRequested));
    grpc::ClientContext context;
    SetTimeout(&context, TaskQueue::kLongestWait + kControlDeadline);
    {
      MutexLock lock(&mu_);
      calls_.insert(&context);
    }
    absl::Status status = FromGrpcStatus(
        v1::Store::Stub(channel).TakeTask(&context, request, response));
    // The next connection may find a new leader.
    if (!status.ok()) connection_.Drop(channel);
    MutexLock lock(&mu_);
    calls_.erase(&context);
    return status;
  }

  absl::Status Call(const v1::TakeTaskRequest& request,
                    v1::TakeTaskResponse* response) {
    absl::Status status = TakeTask(request, response);
    MutexLock lock(&mu_);
    if (ShutdownRequested() ||
        std::exchange(last_code_, status.code()) == status.code())
      return status;
    if (status.ok()) {
      DILOCO_LOG(INFO) << "aggregating for " << coordinator_
                       << " name=" << name_;
    } else if (!absl::IsPermissionDenied(status)) {
      DILOCO_LOG(WARNING) << "cannot take tasks from " << coordinator_
                          << "; trying again error=\""
                          << ExplainTlsFailure(status, CredentialsInUse().get(),
                                               coordinator_)
                                 .message()
                          << "\"";
    }
    return status;
  }

  const std::string coordinator_, name_;
  HttpClient http_;
  Connection connection_;
  Mutex mu_;
  std::set<grpc::ClientContext*> calls_ ABSL_GUARDED_BY(mu_);
  std::optional<absl::StatusCode> last_code_ ABSL_GUARDED_BY(mu_);
};

}  // namespace

absl::Status RunTasksFor(const std::string& coordinator,
                         const std::string& name) {
  KeepGrpc();
  return TaskClient(coordinator, name).Run();
}

}  // namespace diloco
