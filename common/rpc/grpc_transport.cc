#include "common/rpc/grpc_transport.h"

#include <map>
#include <set>
#include <utility>

#include "common/base/mutex.h"
#include "common/base/status_macros.h"
#include "common/bucket/http_client.h"
#include "common/rpc/chunk_stream.h"
#include "common/rpc/connection.h"
#include "common/rpc/cut_connections.h"
#include "common/rpc/range_stream.h"
#include "common/rpc/spare_channels.h"
#include "common/rpc/status_codec.h"
#include "diloco/v1/blob.grpc.pb.h"
#include "diloco/v1/control.grpc.pb.h"
#include "diloco/v1/store.grpc.pb.h"

namespace diloco {
namespace {

struct StubCall {
  const std::shared_ptr<grpc::Channel>& channel;
  grpc::ClientContext* context;
  const google::protobuf::Message& request;
  google::protobuf::Message* response;

  template <typename Stub, typename Request, typename Response>
  grpc::Status To(grpc::Status (Stub::*method)(grpc::ClientContext*,
                                               const Request&, Response*)) {
    return (Stub(channel).*method)(context,
                                   static_cast<const Request&>(request),
                                   static_cast<Response*>(response));
  }
};

grpc::Status CallStub(Method method, StubCall call) {
  switch (method) {
    case Method::kJoin:
      return call.To(&v1::Control::Stub::Join);
    case Method::kWatch:
      return call.To(&v1::Control::Stub::Watch);
    case Method::kReportProgress:
      return call.To(&v1::Control::Stub::ReportProgress);
    case Method::kResolveFragment:
      return call.To(&v1::Control::Stub::ResolveFragment);
    case Method::kReportEval:
      return call.To(&v1::Control::Stub::ReportEval);
    case Method::kLeave:
      return call.To(&v1::Control::Stub::Leave);
    case Method::kBeginUpload:
      return call.To(&v1::Blob::Stub::BeginUpload);
    case Method::kFinishUpload:
      return call.To(&v1::Blob::Stub::FinishUpload);
    case Method::kReadText:
      return call.To(&v1::Blob::Stub::ReadText);
    case Method::kSendSlices:
      return call.To(&v1::Store::Stub::SendSlices);
    case Method::kLocateFile:
      return call.To(&v1::Store::Stub::LocateFile);
  }
  return {grpc::StatusCode::UNIMPLEMENTED, "no such method"};
}

absl::Status Dropped() {
  return absl::UnavailableError("the connection was dropped");
}

class GrpcTransport final : public Transport {
 public:
  GrpcTransport(std::string target, ChannelKind kind)
      : kind_(kind),
        spares_(SpareChannels::To(target)),
        first_(std::move(target), kind) {}
  ~GrpcTransport() override { spares_->Release(this); }

  absl::Status Connect(absl::Duration wait,
                       const Cancellation& cancel) override {
    const absl::Status connected =
        first_.Get(wait, [&cancel] { return cancel.requested(); }).status();
    if (!connected.ok() && !absl::IsCancelled(connected)) spares_->MakeRoom();
    RETURN_IF_ERROR(connected);
    // Another thread may have replaced that channel by now.
    MutexLock lock(&mu_);
    const auto channel = first_.Get(absl::ZeroDuration());
    if (!channel.ok()) return Dropped();
    if (channel_ != *channel) {
      channel_ = *channel;
      spares_->Release(this);
      written_lanes_.clear();
    }
    return absl::OkStatus();
  }

  absl::Status Call(Method method, const google::protobuf::Message& request,
                    google::protobuf::Message* response,
                    absl::Duration deadline, CallGroup* group) override {
    const std::shared_ptr<grpc::Channel> channel = Lane(0);
    grpc::ClientContext context;
    SetTimeout(&context, deadline);
    const CallGroup::Member member(group, [&context] { context.TryCancel(); });
    {
      MutexLock lock(&mu_);
      calls_.emplace(&context, channel.get());
    }
    absl::Status status = FromGrpcStatus(
        CallStub(method, {channel, &context, request, response}));
    if (status.ok()) spares_->NoteAnswer();
    MutexLock lock(&mu_);
    calls_.erase(&context);
    if (absl::IsDeadlineExceeded(status)) {
      for (const auto& [other, its_channel] : calls_) {
        if (kind_ == ChannelKind::kControl && its_channel == channel.get())
          other->TryCancel();
      }
      if (!first_.Drop(channel)) return Dropped();
    }
    if (absl::IsCancelled(status) && !group->ended()) return Dropped();
    return status;
  }

  std::unique_ptr<ChunkStream> Write(size_t lane, CallGroup* group) override {
    const std::shared_ptr<grpc::Channel> channel = Lane(lane);
    const TcpPeer peer = first_.peer();
    bbr_.RestartTo(peer);
    MutexLock lock(&mu_);
    if (!written_lanes_.insert(lane).second &&
        channel->GetState(false) == GRPC_CHANNEL_READY)
      return StartChunkStream(channel, group);
    return StartChunkStream(channel, group, [peer] { AskForBbrTo(peer); });
  }

  std::unique_ptr<RangeStream> Read(size_t lane, v1::ReadRequest request,
                                    CallGroup* group) override {
    return StartRangeStream(Lane(lane), std::move(request), group);
  }

  std::shared_ptr<UrlClient> StoreClient() override {
    MutexLock lock(&mu_);
    if (store_ == nullptr) store_ = std::make_shared<HttpClient>();
    return store_;
  }

  void Renew() override {
    MutexLock lock(&mu_);
    first_.Drop(channel_);
  }

 private:
  void Forget() override {
    first_.Forget();
    MutexLock lock(&mu_);
    store_.reset();
  }

  std::shared_ptr<grpc::Channel> Lane(size_t lane) {
    MutexLock lock(&mu_);
    const auto another = [this] { return first_.Another(); };
    if (channel_ == nullptr) channel_ = another();
    return lane == 0 ? channel_ : spares_->Get(this, lane, channel_, another);
  }

  const ChannelKind kind_;
  const std::shared_ptr<SpareChannels> spares_;
  Connection first_;
  IdleBbr bbr_;
  Mutex mu_;
  // The channel that Connect returned last.
  std::shared_ptr<grpc::Channel> channel_ ABSL_GUARDED_BY(mu_);
  std::set<size_t> written_lanes_ ABSL_GUARDED_BY(mu_);
  std::map<grpc::ClientContext*, const grpc::Channel*> calls_
      ABSL_GUARDED_BY(mu_);
  std::shared_ptr<HttpClient> store_ ABSL_GUARDED_BY(mu_);
};

}  // namespace

std::unique_ptr<Transport> MakeGrpcTransport(std::string target,
                                             ChannelKind kind) {
  return std::make_unique<GrpcTransport>(std::move(target), kind);
}

}  // namespace diloco
