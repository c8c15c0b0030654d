#include "coordinator/service/store_service.h"

#include <memory>
#include <optional>
#include <string>

#include "absl/status/status.h"
#include "absl/strings/str_cat.h"
#include "common/base/ids.h"
#include "common/base/status_macros.h"
#include "common/base/version.h"
#include "coordinator/remote/task_queue.h"

namespace diloco {
namespace {

constexpr size_t kTaskRequest = 64 << 10;

}  // namespace

grpc::ServerUnaryReactor* StoreService::TakeTask(
    grpc::CallbackServerContext* context, const v1::TakeTaskRequest* request,
    v1::TakeTaskResponse* response) {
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
            if (task.has_value()) *response->mutable_task() = *std::move(task);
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

}  // namespace diloco
