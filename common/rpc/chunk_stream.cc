#include "common/rpc/chunk_stream.h"

#include <grpcpp/support/client_callback.h>

#include "common/base/mutex.h"
#include "common/rpc/status_codec.h"
#include "diloco/v1/blob.grpc.pb.h"

namespace diloco {
namespace {

class GrpcChunkStream final : public ChunkStream,
                              public grpc::ClientWriteReactor<v1::WriteChunk> {
 public:
  GrpcChunkStream(const std::shared_ptr<grpc::Channel>& channel,
                  CallGroup* group, std::function<void()> on_connected)
      : stub_(channel),
        member_(group, [this] { context_.TryCancel(); }),
        on_connected_(std::move(on_connected)) {
    stub_.async()->Write(&context_, &response_, this);
    // Writes are started outside of reactions until Finish.
    AddHold();
    StartCall();
  }

  ~GrpcChunkStream() override {
    if (finished_) return;
    context_.TryCancel();
    Finish(&response_).IgnoreError();
  }

  bool Send(const v1::WriteChunk& chunk) override {
    if (!WaitForLine()) return false;
    {
      MutexLock lock(&mu_);
      writing_ = true;
    }
    // The message is serialised before this returns.
    StartWrite(&chunk);
    return true;
  }

  absl::Status Finish(v1::WriteResponse* response) override {
    finished_ = true;
    if (WaitForLine()) StartWritesDone();
    RemoveHold();
    MutexLock lock(&mu_);
    while (!done_) changed_.Wait(&mu_);
    *response = response_;
    return FromGrpcStatus(status_);
  }

  void OnWriteDone(bool ok) override {
    if (on_connected_) std::exchange(on_connected_, nullptr)();
    MutexLock lock(&mu_);
    writing_ = false;
    if (!ok) broken_ = true;
    changed_.SignalAll();
  }

  void OnDone(const grpc::Status& status) override {
    MutexLock lock(&mu_);
    status_ = status;
    done_ = true;
    changed_.SignalAll();
  }

 private:
  // False when nothing can be written any more.
  bool WaitForLine() {
    MutexLock lock(&mu_);
    while (writing_) changed_.Wait(&mu_);
    return !broken_;
  }

  v1::Blob::Stub stub_;
  grpc::ClientContext context_;
  const CallGroup::Member member_;
  v1::WriteResponse response_;
  std::function<void()> on_connected_;
  bool finished_ = false;
  Mutex mu_;
  CondVar changed_;
  bool writing_ ABSL_GUARDED_BY(mu_) = false;
  bool broken_ ABSL_GUARDED_BY(mu_) = false;
  bool done_ ABSL_GUARDED_BY(mu_) = false;
  grpc::Status status_ ABSL_GUARDED_BY(mu_);
};

}  // namespace

std::unique_ptr<ChunkStream> StartChunkStream(
    const std::shared_ptr<grpc::Channel>& channel, CallGroup* group,
    std::function<void()> on_connected) {
  return std::make_unique<GrpcChunkStream>(channel, group,
                                           std::move(on_connected));
}

}  // namespace diloco
