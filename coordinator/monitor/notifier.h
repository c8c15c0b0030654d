// Posts a run's state to a webhook whenever it changes.
// There is no queue: each post gives the latest state.
#ifndef COORDINATOR_MONITOR_NOTIFIER_H_
#define COORDINATOR_MONITOR_NOTIFIER_H_

#include <functional>
#include <optional>
#include <string>
#include <utility>

#include "absl/status/status.h"
#include "common/base/clock.h"
#include "coordinator/runtime/coordinator.h"

namespace diloco {

// Notifier is not thread-safe.
class Notifier {
 public:
  using Post = std::function<absl::Status(const std::string& body)>;
  explicit Notifier(Post post) : post_(std::move(post)) {}

  // Posts `status` if the run's state or its findings have changed, and the
  // rate limit allows a post. Call it often.
  void Observe(StatusReport status, Instant now);

 private:
  const Post post_;
  std::optional<std::string> told_;  // The state that the receiver knows.
  Instant next_post_ = -absl::InfiniteDuration();
  absl::Duration retry_in_;  // Zero unless the last post has failed.
};

}  // namespace diloco

#endif  // COORDINATOR_MONITOR_NOTIFIER_H_
