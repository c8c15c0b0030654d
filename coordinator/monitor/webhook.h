// Posts JSON to a webhook over HTTP.
#ifndef COORDINATOR_MONITOR_WEBHOOK_H_
#define COORDINATOR_MONITOR_WEBHOOK_H_

#include <string>

#include "absl/status/status.h"
#include "absl/time/time.h"

namespace diloco {

// Blocks for at most ten seconds. Errors never contain `url`, which is a
// secret. UNAVAILABLE means that the same post may succeed later.
absl::Status PostJson(const std::string& url, const std::string& body);

// StatusOfPost converts an HTTP status to a Status. If a retry may help, it
// attaches the Retry-After delay, which RetryAfter reads back (or else zero).
absl::Status StatusOfPost(long http_status, absl::Duration retry_after);
absl::Duration RetryAfter(const absl::Status& failure);

}  // namespace diloco

#endif  // COORDINATOR_MONITOR_WEBHOOK_H_
