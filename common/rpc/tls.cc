#include "common/rpc/tls.h"

#include "absl/strings/match.h"
#include "common/base/clock.h"
#include "common/base/mutex.h"
#include "common/base/status_macros.h"
#include "common/security/http_proxy.h"
#include "common/security/tls_probe.h"

namespace diloco {
namespace {

// Enough time for a handshake at a round trip of a second.
constexpr absl::Duration kDiagnosisTime = absl::Seconds(5);

struct ProcessIdentity {
  Mutex mu;
  std::shared_ptr<const Credentials> credentials ABSL_GUARDED_BY(mu);
};

ProcessIdentity& TheIdentity() {
  static auto* const identity = new ProcessIdentity;
  return *identity;
}

}  // namespace

void UseCredentials(const Credentials& credentials) {
  ProcessIdentity& identity = TheIdentity();
  MutexLock lock(&identity.mu);
  if (identity.credentials != nullptr &&
      identity.credentials->identity.chain == credentials.identity.chain &&
      identity.credentials->authority == credentials.authority) {
    return;
  }
  identity.credentials = std::make_shared<const Credentials>(credentials);
}

std::shared_ptr<const Credentials> CredentialsInUse() {
  ProcessIdentity& identity = TheIdentity();
  MutexLock lock(&identity.mu);
  return identity.credentials;
}

absl::Status ExplainTlsFailure(const absl::Status& status,
                               const Credentials* credentials,
                               const std::string& target) {
  // A firewall that drops packets may also look like this.
  if (absl::IsDeadlineExceeded(status)) return WithProxyNote(status);
  if (!absl::IsUnavailable(status) ||
      !absl::StrContains(status.message(), "failed to connect")) {
    return status;
  }
  const auto chain = FetchServerChain(target, kDiagnosisTime);
  if (credentials == nullptr) {
    if (!chain.ok()) return status;
    return absl::PermissionDeniedError(
        "it requires TLS, and this connection is in plain text. Give a worker "
        "DILOCO_JOIN_TOKEN from `dilococtl invite`, and give dilococtl "
        "--credentials STATE/operator");
  }
  RETURN_IF_ERROR(chain.status());
  RETURN_IF_ERROR(CheckServerChain(*chain, credentials->authority, target,
                                   Clock::Real()->WallTime()));
  return status;
}

}  // namespace diloco
