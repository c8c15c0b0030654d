// A TLS handshake that sends nothing and trusts nothing. It finds the CA that a
// token pins, and the reason behind gRPC's uniform "failed to connect".
#ifndef COMMON_SECURITY_TLS_PROBE_H_
#define COMMON_SECURITY_TLS_PROBE_H_

#include <string>
#include <vector>

#include "absl/status/statusor.h"
#include "absl/time/time.h"

namespace diloco {

// The certificates that HOST:PORT presents, its own first. UNAVAILABLE: no
// answer, or none in TLS.
absl::StatusOr<std::vector<std::string>> FetchServerChain(
    const std::string& address, absl::Duration timeout);

// PERMISSION_DENIED says why a client that trusts `authority` refuses this
// server.
absl::Status CheckServerChain(const std::vector<std::string>& chain,
                              const std::string& authority,
                              const std::string& address, absl::Time now);

// Without port and brackets.
std::string HostOfAddress(const std::string& address);

}  // namespace diloco

#endif  // COMMON_SECURITY_TLS_PROBE_H_
