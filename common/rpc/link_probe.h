// Measures the link to a coordinator without joining or spending a token.
#ifndef COMMON_RPC_LINK_PROBE_H_
#define COMMON_RPC_LINK_PROBE_H_

#include <optional>
#include <string>

#include "absl/status/statusor.h"
#include "absl/time/time.h"
#include "common/bucket/store_trial.h"
#include "common/rpc/tcp_report.h"
#include "common/security/credentials.h"

namespace diloco {

struct ProbeTarget {
  std::string address;
  std::optional<Credentials> credentials = {};  // None in plain text.
  std::string secret = "";  // A token's, if there is no certificate yet.
};

struct LinkReport {
  absl::Duration round_trip;
  absl::Duration clock_ahead;  // This machine's clock minus the coordinator's.
  double up = 0, down = 0;     // Bytes a second, on one connection.
  TcpReport tcp;               // The upload's TCP statistics.
  std::string invited_name, invited_role, token_expires;  // With a secret.
  // The trial has no URLs if the run has no store.
  absl::StatusOr<StoreTrial> store = StoreTrial();
  std::string text_locations;  // For ParseLocations, or empty.
};

// Sends for about two seconds or 64 MiB in each direction. If the coordinator
// is busy with other measurements, the probe waits about a minute for its turn.
absl::StatusOr<LinkReport> ProbeLink(const ProbeTarget& target);

}  // namespace diloco

#endif  // COMMON_RPC_LINK_PROBE_H_
