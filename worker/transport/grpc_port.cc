#include "worker/transport/grpc_port.h"

#include <atomic>
#include <utility>

#include "absl/strings/ascii.h"
#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "common/base/host_port.h"
#include "common/base/logging.h"
#include "common/rpc/grpc_transport.h"
#include "common/rpc/tls.h"
#include "common/security/http_proxy.h"

namespace diloco {
namespace {

// It adds the causes of failed connections that lie in TLS or in a proxy.
class GrpcPort final : public CoordinatorClient {
 public:
  GrpcPort(const std::string& address, ClientOptions options)
      : CoordinatorClient(std::move(options), [&address](bool bulk) {
          return MakeGrpcTransport(
              address, bulk ? ChannelKind::kBulk : ChannelKind::kControl);
        }) {}

  absl::StatusOr<JoinReply> Join(const JoinCall& call) override {
    absl::StatusOr<JoinReply> reply = CoordinatorClient::Join(call);
    const absl::Status& status = reply.status();
    if (session().empty() && CredentialsInUse() == nullptr) {
      const absl::Status cause =
          ExplainTlsFailure(status, nullptr, options_.peer);
      if (cause.code() != status.code()) return Named(cause);
    }
    if (absl::IsDeadlineExceeded(status)) return WithProxyNote(status);
    return reply;
  }

  absl::StatusOr<RunView> Watch(uint64_t known_revision,
                                absl::Duration max_wait) override {
    absl::StatusOr<RunView> view =
        CoordinatorClient::Watch(known_revision, max_wait);
    ExplainHandshake(view.status());
    return view;
  }

 private:
  // Says once why TLS fails. That is not final: the run may yet be restored.
  void ExplainHandshake(const absl::Status& status) {
    if (status.ok()) explained_ = false;
    if (explained_ || !absl::StrContains(
                          absl::AsciiStrToLower(status.message()), "handshake"))
      return;
    const absl::Status cause =
        ExplainTlsFailure(status, CredentialsInUse().get(), options_.peer);
    if (!absl::IsPermissionDenied(cause)) return;
    explained_ = true;
    DILOCO_LOG(WARNING) << Named(cause).message()
                        << ". If it has lost its state, restore a backup; this "
                           "worker keeps trying";
  }

  std::atomic<bool> explained_ = false;
};

}  // namespace

absl::StatusOr<std::unique_ptr<CoordinatorPort>> MakeGrpcPort(
    const std::string& address, ClientOptions options) {
  if (PortOfAddress(address) == 0) {
    return absl::InvalidArgumentError(
        absl::StrCat("coordinator \"", address,
                     "\" must be host:port with a port from 1 to 65535, e.g. "
                     "10.0.0.5:7600"));
  }
  options.transfer.peer = address;
  return std::make_unique<GrpcPort>(address, std::move(options));
}

}  // namespace diloco
