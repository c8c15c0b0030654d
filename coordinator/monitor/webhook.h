// An HTTP POST of JSON.
#ifndef COORDINATOR_MONITOR_WEBHOOK_H_
#define COORDINATOR_MONITOR_WEBHOOK_H_

#include <string>

#include "absl/status/status.h"
#include "absl/time/time.h"

namespace diloco {

// Takes at most ten seconds. Errors do not repeat `url`, which is a secret.
// UNAVAILABLE: the same post may succeed later.
absl::Status PostJson(const std::string& url, const std::string& body);

// The error for an HTTP status, and the pause that its Retry-After asked for.
absl::Status StatusOfPost(long http_status, absl::Duration retry_after);
absl::Duration RetryAfter(const absl::Status& failure);

}  // namespace diloco

#endif  // COORDINATOR_MONITOR_WEBHOOK_H_
