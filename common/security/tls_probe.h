// A TLS handshake that sends nothing and trusts nothing. It finds the CA that a
// token pins, and the reason behind gRPC's uniform "failed to connect".
#ifndef COMMON_SECURITY_TLS_PROBE_H_
#define COMMON_SECURITY_TLS_PROBE_H_

#include <string>
#include <vector>

#include "absl/status/statusor.h"
#include "absl/time/time.h"

namespace diloco {

inline constexpr char kMtuAdvice[] =
    "the path probably drops large packets (an MTU black hole), so lower the "
    "MTU of this host or clamp the MSS on its router";

// What one IP address of a server, or of the proxy, did.
struct AddressReport {
  std::string address;
  // The certificates that it presents, its own first. UNAVAILABLE tells a
  // refusal, a timeout and a handshake that stalls apart.
  absl::StatusOr<std::vector<std::string>> chain;
};

// Tries all addresses of HOST:PORT at once, and waits for each. Without `tls`,
// it only connects.
absl::StatusOr<std::vector<AddressReport>> ProbeAddresses(
    const std::string& address, bool tls, absl::Duration timeout);

// The certificates of the first address that presents any. UNAVAILABLE says
// what each address did instead.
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
