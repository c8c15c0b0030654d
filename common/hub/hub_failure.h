// Explains a failed request to the hub, and says whom the failure concerns.
#ifndef COMMON_HUB_HUB_FAILURE_H_
#define COMMON_HUB_HUB_FAILURE_H_

#include <optional>
#include <string>

#include "absl/status/status.h"
#include "absl/time/time.h"

namespace diloco {

struct HubFailure {
  enum Cause {
    kOutage,       // The hub has answered, and may answer better later.
    kUnreachable,  // No connection was made.
    kRefused,      // This site's token, proxy or certificates are at fault.
    kGone,         // The commit no longer exists.
  };
  Cause cause = kOutage;
  absl::Duration asked_wait = absl::ZeroDuration();
};

// A status carries its HubFailure as a payload, unless a file is at fault.
absl::Status WithHubFailure(absl::Status status, HubFailure failure);
std::optional<HubFailure> HubFailureOf(const absl::Status& status);

struct HubReply {
  long code = 0;
  std::string reason;  // The header X-Error-Code.
  bool dataset = false;
  bool from_cdn = false;
  absl::Duration asked_wait;
};
// The StatusOfHub functions return UNAVAILABLE if a retry may help.
absl::Status StatusOfHubReply(const HubReply& reply);
// `result` is a CURLcode, and `tunnel` a proxy's HTTP status or 0.
absl::Status StatusOfHubConnection(int result, long tunnel, bool connected,
                                   const std::string& detail);
// A filter or a portal has answered in place of the hub.
absl::Status WebPageInstead();

}  // namespace diloco

#endif  // COMMON_HUB_HUB_FAILURE_H_
