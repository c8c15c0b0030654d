#include "common/rpc/holding_server.h"

#include <grpcpp/generic/async_generic_service.h>

#include "common/base/cause.h"
#include "common/rpc/server.h"
#include "common/rpc/status_codec.h"

namespace diloco {
namespace {

class RefusingService final : public grpc::CallbackGenericService {
 public:
  grpc::ServerGenericBidiReactor* CreateReactor(
      grpc::GenericCallbackServerContext*) override {
    struct Refusal final : grpc::ServerGenericBidiReactor {
      explicit Refusal(const grpc::Status& status) { Finish(status); }
      void OnDone() override { delete this; }
    };
    return new Refusal(status_);
  }

 private:
  const grpc::Status status_ = ToGrpcStatus(WithCause(
      Cause::kRecovering,
      absl::UnavailableError("the coordinator is recovering its run")));
};

}  // namespace

HoldingServer::HoldingServer(const std::string& address, absl::Duration delay,
                             const CertifiedKey* tls)
    : thread_([this, address, delay, tls] {
        if (WaitForEnd(delay)) return;
        RefusingService service;
        // If the address is unusable, the real server will say so.
        const auto server = RpcServer::Start(address, {}, &service, tls);
        if (server.ok()) (*server)->SetNotServing();
        while (!WaitForEnd(absl::Hours(1))) continue;
      }) {}

HoldingServer::~HoldingServer() {
  {
    MutexLock lock(&mu_);
    ending_ = true;
    changed_.SignalAll();
  }
  thread_.join();
}

bool HoldingServer::WaitForEnd(absl::Duration timeout) {
  MutexLock lock(&mu_);
  if (!ending_) changed_.WaitFor(&mu_, timeout);
  return ending_;
}

}  // namespace diloco
