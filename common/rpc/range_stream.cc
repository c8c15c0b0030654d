#include "common/rpc/range_stream.h"

#include <grpcpp/support/client_callback.h>

#include <utility>

#include "common/base/mutex.h"
#include "common/rpc/status_codec.h"
#include "diloco/v1/blob.grpc.pb.h"

namespace diloco {
namespace {

class GrpcRangeStream final : public RangeStream,
                              public grpc::ClientReadReactor<v1::ReadChunk> {
 public:
  GrpcRangeStream(const std::shared_ptr<grpc::Channel>& channel,
                  v1::ReadRequest request, CallGroup* group)
      : stub_(channel),
        request_(std::move(request)),
        member_(group, [this] { context_.TryCancel(); }) {
    stub_.async()->Read(&context_, &request_, this);
    // Reads are started outside of reactions until Finish.
    AddHold();
    reading_ = true;
    StartRead(&chunks_[0]);
    StartCall();
  }

  ~GrpcRangeStream() override {
    if (finished_) return;
    context_.TryCancel();
    Finish().IgnoreError();
  }

  v1::ReadChunk* Next() override {
    int have;
    {
      MutexLock lock(&mu_);
      while (reading_) changed_.Wait(&mu_);
      if (ended_) return nullptr;
      have = coming_;
      coming_ = 1 - coming_;
      reading_ = true;
    }
    StartRead(&chunks_[1 - have]);
    return &chunks_[have];
  }

  absl::Status Finish() override {
    finished_ = true;
    RemoveHold();
    MutexLock lock(&mu_);
    while (!done_) changed_.Wait(&mu_);
    return FromGrpcStatus(status_);
  }

  void OnReadDone(bool ok) override {
    MutexLock lock(&mu_);
    reading_ = false;
    ended_ = !ok;
    changed_.SignalAll();
  }

  void OnDone(const grpc::Status& status) override {
    MutexLock lock(&mu_);
    status_ = status;
    done_ = true;
    changed_.SignalAll();
  }

 private:
  v1::Blob::Stub stub_;
  const v1::ReadRequest request_;
  grpc::ClientContext context_;
  const CallGroup::Member member_;
  bool finished_ = false;
  // One is the caller's, the other comes in.
  v1::ReadChunk chunks_[2];
  Mutex mu_;
  CondVar changed_;
  int coming_ ABSL_GUARDED_BY(mu_) = 0;
  bool reading_ ABSL_GUARDED_BY(mu_) = false;
  bool ended_ ABSL_GUARDED_BY(mu_) = false;
  bool done_ ABSL_GUARDED_BY(mu_) = false;
  grpc::Status status_ ABSL_GUARDED_BY(mu_);
};

}  // namespace

std::unique_ptr<RangeStream> StartRangeStream(
    const std::shared_ptr<grpc::Channel>& channel, v1::ReadRequest request,
    CallGroup* group) {
  return std::make_unique<GrpcRangeStream>(channel, std::move(request), group);
}

}  // namespace diloco
