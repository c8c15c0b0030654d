// A PendingCall as a gRPC reactor. It also finishes when its caller cancels it
// and when the server stops.
//
//   auto call = UnaryCall::Start(tracker, "GetStatus");
//   coordinator->GetStatus(Answer<StatusReport>(call, fill));
//   return call->reactor();
#ifndef COMMON_RPC_UNARY_CALL_H_
#define COMMON_RPC_UNARY_CALL_H_

#include <grpcpp/support/server_callback.h>

#include <functional>
#include <memory>

#include "absl/status/status.h"
#include "common/base/mutex.h"
#include "common/rpc/call_tracker.h"
#include "common/transfer/pending_call.h"

namespace diloco {

// Thread-safe.
class UnaryCall final : public grpc::ServerUnaryReactor,
                        public PendingCall,
                        public StoppableCall {
 public:
  // `tracker` outlives the call; `method` is a constant text.
  static std::shared_ptr<UnaryCall> Start(CallTracker* tracker,
                                          const char* method);

  grpc::ServerUnaryReactor* reactor() { return this; }

  void Finish(const std::function<absl::Status()>& fill) override;
  void Finish(const absl::Status& status);
  bool finished() override {
    MutexLock lock(&mu_);
    return finished_;
  }

  void Stop(const absl::Status& status) override { Finish(status); }
  void OnCancel() override;
  void OnDone() override;

 private:
  UnaryCall(CallTracker* tracker, const char* method)
      : tracker_(tracker), method_(method) {}

  CallTracker* const tracker_;
  const char* const method_;
  std::shared_ptr<UnaryCall> self_;  // Until gRPC is done with the reactor.
  Mutex mu_;
  bool finished_ ABSL_GUARDED_BY(mu_) = false;
  absl::StatusCode code_ ABSL_GUARDED_BY(mu_) = absl::StatusCode::kOk;
};

}  // namespace diloco

#endif  // COMMON_RPC_UNARY_CALL_H_
