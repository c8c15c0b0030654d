#include "coordinator/service/blob_read.h"

#include <algorithm>
#include <utility>

#include "common/base/mutex.h"
#include "common/rpc/status_codec.h"
#include "common/wire/limits.h"
#include "coordinator/api/chunks.h"

namespace diloco {
namespace {

// Exactly one of a pending write and a task of this stream exists at any time
// until the call has finished. gRPC forbids Finish while a write is pending.
class ReadCall final : public grpc::ServerWriteReactor<v1::ReadChunk>,
                       public StoppableCall {
 public:
  static ReadCall* Start(const ServiceContext& context,
                         const grpc::CallbackServerContext& caller,
                         const v1::ReadRequest& request) {
    std::shared_ptr<ReadCall> call(new ReadCall(context, caller, request));
    call->self_ = call;
    context.tracker->Add(call);
    call->Schedule();
    return call.get();
  }

  ~ReadCall() override { context_.downloads->GiveBack(budget_); }

  void OnWriteDone(bool ok) override {
    {
      MutexLock lock(&mu_);
      writing_ = false;
      if (!ok && ending_.ok()) {
        ending_ =
            absl::CancelledError("the client disconnected during the download");
      }
      if (!ending_.ok()) return FinishLocked(ending_);
    }
    Schedule();
  }

  void OnCancel() override {
    Stop(absl::CancelledError("the client disconnected during the download"));
  }

  void OnDone() override {
    absl::StatusCode code;
    std::shared_ptr<ReadCall> last;
    {
      MutexLock lock(&mu_);
      code = code_;
      last = std::move(self_);
    }
    context_.tracker->Done(this, "Read", code);
  }

  void Stop(const absl::Status& status) override {
    MutexLock lock(&mu_);
    if (ending_.ok()) ending_ = status;
    if (!writing_) FinishLocked(ending_);
  }

 private:
  ReadCall(const ServiceContext& context,
           const grpc::CallbackServerContext& caller,
           const v1::ReadRequest& request)
      : context_(context),
        gate_(context.access, caller, "Read"),
        source_(context.coordinator, request) {}

  void Schedule() {
    std::shared_ptr<ReadCall> call;
    {
      MutexLock lock(&mu_);
      if (finished_) return;
      call = self_;
    }
    const absl::Status queued =
        context_.disk->Run([call = std::move(call)] { call->OnTask(); });
    if (!queued.ok()) Stop(queued);
  }

  // On the executor.
  void OnTask() {
    {
      MutexLock lock(&mu_);
      if (finished_) return;
    }
    absl::Status status = gate_.Admit(source_.request());
    if (status.ok()) status = source_.Open();
    const bool more = source_.left() > 0;
    if (status.ok() && more) status = Fill();
    MutexLock lock(&mu_);
    if (finished_) return;
    if (!status.ok() || !more) return FinishLocked(status);
    writing_ = true;
    StartWrite(&chunk_);
  }

  absl::Status Fill() {
    context_.before_download();
    context_.downloads->GiveBack(budget_);
    budget_ = context_.downloads->Take(
        static_cast<int64_t>(std::min(kMaxChunkBytes, source_.left())));
    return source_.Fill(budget_, &chunk_);
  }

  void FinishLocked(const absl::Status& status)
      ABSL_EXCLUSIVE_LOCKS_REQUIRED(mu_) {
    if (finished_) return;
    finished_ = true;
    code_ = status.code();
    Finish(ToGrpcStatus(status));
  }

  const ServiceContext context_;
  const Gate gate_;
  // These three are owned by the pending write or by the task.
  ChunkSource source_;
  v1::ReadChunk chunk_;
  int64_t budget_ = 0;  // Taken for chunk_.

  Mutex mu_;
  std::shared_ptr<ReadCall> self_ ABSL_GUARDED_BY(mu_);
  bool writing_ ABSL_GUARDED_BY(mu_) = false;
  bool finished_ ABSL_GUARDED_BY(mu_) = false;
  absl::Status ending_ ABSL_GUARDED_BY(mu_);
  absl::StatusCode code_ ABSL_GUARDED_BY(mu_) = absl::StatusCode::kOk;
};

}  // namespace

grpc::ServerWriteReactor<v1::ReadChunk>* StartReadCall(
    const ServiceContext& context, const grpc::CallbackServerContext& caller,
    const v1::ReadRequest& request) {
  return ReadCall::Start(context, caller, request);
}

}  // namespace diloco
