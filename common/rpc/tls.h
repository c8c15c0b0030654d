// The client side of TLS.
#ifndef COMMON_RPC_TLS_H_
#define COMMON_RPC_TLS_H_

#include <memory>
#include <string>

#include "absl/status/status.h"
#include "common/rpc/channel.h"
#include "common/security/credentials.h"

namespace diloco {

// A process has one identity: every later MakeChannel presents it. Thread-safe.
void UseCredentials(const Credentials& credentials);
// Null in plain text.
std::shared_ptr<const Credentials> CredentialsInUse();

// With other credentials than the process's. Null is plain text. If `address`
// is given, only that IP:PORT of the target, or of the proxy, is dialled.
std::shared_ptr<grpc::Channel> MakeChannelAs(const Credentials* credentials,
                                             const std::string& target,
                                             ChannelKind kind,
                                             const std::string& address = "");

// If a call failed because TLS did, returns the cause. Otherwise returns
// `status`. May connect to `target`.
absl::Status ExplainTlsFailure(const absl::Status& status,
                               const Credentials* credentials,
                               const std::string& target);

}  // namespace diloco

#endif  // COMMON_RPC_TLS_H_
