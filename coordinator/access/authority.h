// Loads or creates the run's CA and the server's certificate.
#ifndef COORDINATOR_ACCESS_AUTHORITY_H_
#define COORDINATOR_ACCESS_AUTHORITY_H_

#include <string>

#include "absl/status/statusor.h"
#include "common/security/certificate.h"
#include "coordinator/config/security_config.h"

namespace diloco {

// Certificates are backdated by this much, for clients whose clocks are behind.
inline constexpr absl::Duration kBackdate = absl::Hours(24);

inline constexpr char kExpiryMetric[] =
    "diloco_coordinator_certificate_expiry_timestamp_seconds";
inline constexpr char kExpiryMetricHelp[] =
    "When the server's or the CA's certificate expires, whichever "
    "is first. Only with TLS.";

struct Authority {
  CertifiedKey ca;      // The key is empty if the operator keeps it.
  CertifiedKey server;  // The server's key, and a chain up to the root.
  Digest root;          // The root's fingerprint, which join tokens pin.
  absl::Time ca_expires, server_expires;
};

// With `tls: auto`, creates the CA in `dir` if there is none, and certifies a
// new server key that is never stored.
absl::StatusOr<Authority> OpenAuthority(const SecurityConfig& config,
                                        const std::string& dir, absl::Time now);

// Fails if clients would refuse the server's certificate as not valid yet.
absl::Status CheckIsValidYet(const Authority& authority, absl::Time now);

}  // namespace diloco

#endif  // COORDINATOR_ACCESS_AUTHORITY_H_
