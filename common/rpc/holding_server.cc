#include "common/rpc/holding_server.h"

#include <grpcpp/generic/async_generic_service.h>

#include "common/rpc/server.h"

namespace diloco {
namespace {

class RefusingService final : public grpc::CallbackGenericService {
 public:
  explicit RefusingService(const std::string& reason)
      : status_(grpc::StatusCode::UNAVAILABLE, reason) {}

  grpc::ServerGenericBidiReactor* CreateReactor(
      grpc::GenericCallbackServerContext*) override {
    struct Refusal final : grpc::ServerGenericBidiReactor {
      explicit Refusal(const grpc::Status& status) { Finish(status); }
      void OnDone() override { delete this; }
    };
    return new Refusal(status_);
  }

 private:
  const grpc::Status status_;
};

}  // namespace

HoldingServer::HoldingServer(const std::string& address,
                             const std::string& reason, absl::Duration delay,
                             const CertifiedKey* tls)
    : thread_([this, address, reason, delay, tls] {
        if (WaitForEnd(delay)) return;
        RefusingService service(reason);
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
