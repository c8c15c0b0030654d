// Probes a server with a TLS handshake that sends no application data and
// trusts no certificate. Clients use it to fetch the CA that a token pins, and
// to find the reason behind gRPC's generic "failed to connect".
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

// Holds the result of probing one IP address of a server or of the proxy.
struct AddressReport {
  std::string address;
  // The certificates that the server presented, its own first. An UNAVAILABLE
  // error says whether the connection was refused, timed out or stalled in the
  // handshake.
  absl::StatusOr<std::vector<std::string>> chain;
};

// Tries all addresses of HOST:PORT at once, and waits for each. Without `tls`,
// it only connects.
absl::StatusOr<std::vector<AddressReport>> ProbeAddresses(
    const std::string& address, bool tls, absl::Duration timeout);

// Returns the certificates of the first address that presents any. Otherwise it
// returns UNAVAILABLE with the failure of each address.
absl::StatusOr<std::vector<std::string>> FetchServerChain(
    const std::string& address, absl::Duration timeout);

// Returns PERMISSION_DENIED, with the reason, if a client that trusts
// `authority` would refuse this server.
absl::Status CheckServerChain(const std::vector<std::string>& chain,
                              const std::string& authority,
                              const std::string& address, absl::Time now);

// Returns whether only this machine can reach HOST:PORT.
bool IsLoopback(const std::string& address);

}  // namespace diloco

#endif  // COMMON_SECURITY_TLS_PROBE_H_
