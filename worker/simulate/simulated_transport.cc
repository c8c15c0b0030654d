#include "worker/simulate/simulated_transport.h"

#include <algorithm>
#include <string>
#include <type_traits>
#include <utility>

#include "absl/strings/str_cat.h"
#include "common/base/status_macros.h"
#include "coordinator/api/chunks.h"
#include "coordinator/api/worker_api.h"

namespace diloco::sim {
namespace {

// Like gRPC, it fails on what protobuf cannot parse, such as invalid UTF-8.
absl::Status Parse(const absl::StatusOr<std::string>& bytes,
                   google::protobuf::Message* message) {
  RETURN_IF_ERROR(bytes.status());
  if (message->ParseFromString(*bytes)) return absl::OkStatus();
  return absl::InternalError(
      absl::StrCat("cannot parse ", message->GetTypeName()));
}

absl::Status Send(Wire* wire, const Wire::Call& call, Wire::Handler handler,
                  google::protobuf::Message* response) {
  if (call.group->ended()) return absl::CancelledError("ended by the caller");
  return Parse(wire->Send(call, std::move(handler)), response);
}

void FlipBit(std::string* data) { (*data)[data->size() / 2] ^= 0x10; }

// One arrival of a unary call.
template <typename Request, typename Response>
class ArrivedCall final : public PendingCall {
 public:
  explicit ArrivedCall(
      std::function<void(const absl::Status&, ArrivedCall&)> done)
      : done_(std::move(done)) {}

  void Finish(const std::function<absl::Status()>& fill) override {
    if (!finished_.exchange(true)) done_(fill(), *this);
  }
  bool finished() override { return finished_; }

  Request request;
  Response response;

 private:
  const std::function<void(const absl::Status&, ArrivedCall&)> done_;
  std::atomic<bool> finished_ = false;
};

// Returns a handler that runs `work`, which may block, on the server.
template <typename Work>
Wire::Handler OnServer(const Work& work) {
  return [work](const std::shared_ptr<Server>& server, bool damaged,
                const Wire::Reply& reply) {
    server->Run([=] { reply(work(*server, damaged)); }).IgnoreError();
  };
}

class SimulatedChunkStream final : public ChunkStream {
 public:
  SimulatedChunkStream(const TransportOptions& options, CallGroup* group)
      : options_(options), group_(group) {}

  bool Send(const v1::WriteChunk& chunk) override {
    // Each chunk repeats what the first one says about the upload.
    if (chunk.has_key()) {
      first_ = chunk;
      first_.clear_data();
      first_.clear_offset();
      first_.clear_crc32c();
      first_.clear_raw_bytes();
      first_.clear_finish_digest();
    }
    v1::WriteChunk data = chunk;
    end_.mutable_finish_digest()->swap(*data.mutable_finish_digest());
    return Deliver(data, Message::kWrite);
  }

  absl::Status Finish(v1::WriteResponse* response) override {
    // Chunks pay no latency here, but the verdict on an upload takes a round
    // trip.
    if (status_.ok() && !end_.finish_digest().empty())
      Deliver(end_, Message::kFinish);
    *response = response_;
    return status_;
  }

 private:
  bool Deliver(const v1::WriteChunk& chunk, Message message) {
    const auto write =
        [bytes = first_.SerializeAsString() + chunk.SerializeAsString()](
            Server& server, bool damaged) -> absl::StatusOr<std::string> {
      v1::WriteChunk came;
      RETURN_IF_ERROR(Parse(bytes, &came));
      if (damaged) FlipBit(came.mutable_data());
      ChunkSink sink(server.coordinator.get(), server.api.get());
      RETURN_IF_ERROR(sink.Check(came));
      RETURN_IF_ERROR(sink.Write(came));
      ASSIGN_OR_RETURN(const v1::WriteResponse response, sink.End());
      return response.SerializeAsString();
    };
    status_ = sim::Send(options_.wire,
                        {.worker = options_.worker,
                         .message = message,
                         .group = group_,
                         .bytes_out = chunk.data().size(),
                         .pipelined = message == Message::kWrite},
                        OnServer(write), &response_);
    return status_.ok();
  }

  const TransportOptions& options_;
  CallGroup* const group_;
  v1::WriteChunk first_;
  v1::WriteChunk end_;  // The request to finish, without data.
  v1::WriteResponse response_;
  absl::Status status_ = absl::InvalidArgumentError("Write without a chunk");
};

class SimulatedRangeStream final : public RangeStream {
 public:
  SimulatedRangeStream(const TransportOptions& options, v1::ReadRequest request,
                       CallGroup* group)
      : options_(options), rest_(std::move(request)), group_(group) {}

  v1::ReadChunk* Next() override {
    if (rest_.limit() == 0) return nullptr;
    const auto read = [request = rest_, most = options_.download_chunk_bytes](
                          Server& server,
                          bool damaged) -> absl::StatusOr<std::string> {
      ChunkSource source(server.coordinator.get(), request);
      RETURN_IF_ERROR(source.Open());
      if (source.left() == 0) return "";
      v1::ReadChunk chunk;
      RETURN_IF_ERROR(source.Fill(std::min(most, source.left()), &chunk));
      if (damaged) FlipBit(chunk.mutable_data());
      return chunk.SerializeAsString();
    };
    status_ = Send(options_.wire,
                   {.worker = options_.worker,
                    .message = Message::kRead,
                    .group = group_,
                    .chunk_back = true,
                    .pipelined = std::exchange(pipelined_, true)},
                   OnServer(read), &chunk_);
    if (!status_.ok() || chunk_.data().empty()) return nullptr;
    const uint64_t bytes =
        chunk_.raw_bytes() != 0 ? chunk_.raw_bytes() : chunk_.data().size();
    rest_.set_offset(rest_.offset() + bytes);
    rest_.set_limit(rest_.limit() - bytes);
    return &chunk_;
  }

  absl::Status Finish() override { return status_; }

 private:
  const TransportOptions& options_;
  v1::ReadRequest rest_;
  CallGroup* const group_;
  bool pipelined_ = false;  // Only the first chunk pays the latency.
  v1::ReadChunk chunk_;
  absl::Status status_;
};

class SimulatedTransport final : public Transport {
 public:
  explicit SimulatedTransport(TransportOptions options)
      : options_(std::move(options)) {}

  absl::Status Connect(absl::Duration, const Cancellation& cancel) override {
    return cancel.requested() ? absl::CancelledError("stopped while connecting")
                              : absl::OkStatus();
  }

  absl::Status Call(Method method, const google::protobuf::Message& request,
                    google::protobuf::Message* response,
                    absl::Duration deadline, CallGroup* group) override {
    const auto [message, handler] = Route(method, request.SerializeAsString());
    return Send(options_.wire, {options_.worker, message, deadline, group},
                handler, response);
  }

  std::unique_ptr<ChunkStream> Write(size_t, CallGroup* group) override {
    return std::make_unique<SimulatedChunkStream>(options_, group);
  }

  std::unique_ptr<RangeStream> Read(size_t, v1::ReadRequest request,
                                    CallGroup* group) override {
    return std::make_unique<SimulatedRangeStream>(options_, std::move(request),
                                                  group);
  }

  std::shared_ptr<UrlClient> StoreClient() override {
    return {options_.store, [](UrlClient*) {}};
  }
  void Renew() override {}

 private:
  void Forget() override {}

  std::pair<Message, Wire::Handler> Route(Method method,
                                          const std::string& request) const {
    using namespace v1;
    switch (method) {
      case Method::kJoin:
        return {Message::kJoin, To<JoinRequest, JoinResponse>(request)};
      case Method::kWatch:
        return {Message::kWatch, To<WatchRequest, v1::RunView>(request)};
      case Method::kReportProgress:
        return {Message::kBeat, To<v1::ProgressReport, ProgressReply>(request)};
      case Method::kResolveFragment:
        return {Message::kResolve,
                To<ResolveRequest, ResolveResponse>(request)};
      case Method::kReportEval:
        return {Message::kEval, To<EvalReport, EvalReply>(request)};
      case Method::kLeave:
        return {Message::kLeave, To<LeaveRequest, LeaveResponse>(request)};
      case Method::kBeginUpload:
        return {Message::kBegin,
                To<BeginUploadRequest, BeginUploadResponse>(request)};
      case Method::kFinishUpload:
        return {Message::kFinish,
                To<FinishUploadRequest, FinishUploadResponse>(request)};
      case Method::kSendSlices:
        return {Message::kFinish,
                To<SendSlicesRequest, SendSlicesResponse>(request)};
      case Method::kReadText:
        return {Message::kRead, To<ReadTextRequest, ReadTextResponse>(request)};
      case Method::kLocateFile:
        break;
    }
    return {Message::kRead, To<LocateFileRequest, LocateFileResponse>(request)};
  }

  template <typename Request, typename Response>
  Wire::Handler To(const std::string& bytes) const {
    using Arrived = ArrivedCall<Request, Response>;
    return [bytes, worker = options_.worker, validating = options_.validating](
               const std::shared_ptr<Server>& server, bool,
               const Wire::Reply& reply) {
      const auto call = std::make_shared<Arrived>(
          [reply, validating](const absl::Status& status, Arrived& done) {
            if (!status.ok()) return reply(status);
            if constexpr (std::is_same_v<Request, v1::SendSlicesRequest>) {
              const v1::UpdateKey& key = done.request.key();
              if (validating && done.response.verdict() == v1::VERDICT_QUEUED)
                validating(key.fragment(), key.round());
            }
            reply(done.response.SerializeAsString());
          });
      absl::Status status = Parse(bytes, &call->request);
      if (status.ok()) {
        status = server->api->Handle({call, absl::StrCat("sim:", worker)},
                                     call->request, &call->response);
      }
      if (!status.ok()) return call->Finish([&status] { return status; });
      if (std::is_same_v<Request, v1::BeginUploadRequest> &&
          server->world != nullptr) {
        server->world->After(kLongestSlotWait, [server] {
          if (server->alive) server->api->ExpireSlotWaits();
        });
      }
    };
  }

  const TransportOptions options_;
};

}  // namespace

std::unique_ptr<Transport> MakeSimulatedTransport(TransportOptions options) {
  return std::make_unique<SimulatedTransport>(std::move(options));
}

}  // namespace diloco::sim
