// The seam between a client and the network. A Transport carries messages to
// one coordinator. It never retries, and it does not look inside a message.
// Daemons use common/rpc/grpc_transport.h; simulations and component tests use
// worker/simulate/simulated_transport.h. All that lies above is the same code.
#ifndef COMMON_TRANSFER_TRANSPORT_H_
#define COMMON_TRANSFER_TRANSPORT_H_

#include <atomic>
#include <cstddef>
#include <cstdint>
#include <functional>
#include <memory>

#include "absl/status/status.h"
#include "absl/time/time.h"
#include "common/bucket/url_client.h"
#include "common/transfer/transfer_watch.h"
#include "diloco/v1/blob.pb.h"
#include "google/protobuf/message.h"

namespace diloco {

// The unary calls of a worker. Each takes the request and the response that
// the .proto files give for the method of its name.
enum class Method {
  kJoin,
  kWatch,
  kReportProgress,
  kResolveFragment,
  kReportEval,
  kLeave,
  kBeginUpload,
  kFinishUpload,
  kSendSlices,
  kLocateFile,
  kReadText,
};

// One Write call, for one thread. The destructor cancels it unless it has been
// finished.
class ChunkStream {
 public:
  virtual ~ChunkStream() = default;
  // Waits until the link has taken the previous chunk, and hands over this one,
  // which the caller may then change. Returns false if the stream has ended;
  // Finish says why.
  virtual bool Send(const v1::WriteChunk& chunk) = 0;
  // Waits for the answer, and sets `response` if the call succeeded.
  virtual absl::Status Finish(v1::WriteResponse* response) = 0;
};

// One Read call, for one thread. The destructor cancels it unless it has been
// finished.
class RangeStream {
 public:
  virtual ~RangeStream() = default;
  // Waits for the next chunk, which stays valid until the next call. Returns
  // null when no more will come.
  virtual v1::ReadChunk* Next() = 0;
  // Returns the call's status. Call it after Next has returned null.
  virtual absl::Status Finish() = 0;
};

// Every call belongs to a CallGroup, which outlives it and may cancel it.
// Thread-safe.
class Transport {
 public:
  virtual ~Transport() = default;

  // Waits until there is a connection. Connect must succeed before each call
  // and before the streams of a transfer. Returns UNAVAILABLE if the attempt
  // fails, DEADLINE_EXCEEDED after `wait`, and CANCELLED once `cancel` is
  // requested.
  virtual absl::Status Connect(absl::Duration wait,
                               const Cancellation& cancel) = 0;

  // Makes a unary call. If no answer comes within `deadline`, it drops the
  // connection. On a control connection, the other calls then end too.
  virtual absl::Status Call(Method method,
                            const google::protobuf::Message& request,
                            google::protobuf::Message* response,
                            absl::Duration deadline, CallGroup* group) = 0;

  // Each lane, from 0 on, is a connection of its own to the same address.
  virtual std::unique_ptr<ChunkStream> Write(size_t lane, CallGroup* group) = 0;
  virtual std::unique_ptr<RangeStream> Read(size_t lane,
                                            v1::ReadRequest request,
                                            CallGroup* group) = 0;

  // Returns the client for a store's signed URLs. The client's connections stay
  // open from one transfer to the next.
  virtual std::shared_ptr<UrlClient> StoreClient() = 0;

  // Something on the path may swallow packets without closing a connection.
  // After Renew, the next Connect opens new ones.
  virtual void Renew() = 0;

  // Another connection to the coordinator has fallen silent, so these may have
  // too. Transfers under way become less patient, and later ones reconnect.
  void Doubt() {
    ++doubts_;
    Forget();
  }
  // Returns a test of whether Doubt has been called since now.
  std::function<bool()> DoubtedFromNow() const {
    return [this, before = doubts_.load()] { return doubts_ != before; };
  }

 private:
  // Lets go of all connections, also to a store, without blaming an address.
  virtual void Forget() = 0;

  std::atomic<uint64_t> doubts_ = 0;
};

}  // namespace diloco

#endif  // COMMON_TRANSFER_TRANSPORT_H_
