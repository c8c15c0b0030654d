// The owner of one direction of a link. All of a process's transfers in that
// direction wait here, and the first of them gets what link_rule.h allows.
#ifndef COMMON_TRANSFER_LINK_QUEUE_H_
#define COMMON_TRANSFER_LINK_QUEUE_H_

#include <array>
#include <cstdint>
#include <deque>
#include <optional>
#include <set>
#include <utility>

#include "absl/functional/function_ref.h"
#include "absl/status/status.h"
#include "common/base/clock.h"
#include "common/base/mutex.h"
#include "common/base/threads.h"
#include "common/transfer/link_rule.h"
#include "common/transfer/rate_limiter.h"

namespace diloco {

// Thread-safe.
class LinkQueue {
 public:
  // `max_rate` is in bytes per second; 0 is no limit.
  LinkQueue(Clock* clock, Threads* threads, uint64_t max_rate = 0);

  // A transfer's rank and number. Lower places go first.
  using Place = std::pair<uint64_t, uint64_t>;
  // Text may wait for the coordinator's disk, so it gets only half of the
  // window. The calls for text are unary, and all use the first connection.
  static constexpr uint64_t kTextRank = UINT64_MAX;
  Place NewPlace(uint64_t rank);
  // A place that is waiting holds up those behind it.
  void SetWaiting(const Place& place, bool waiting);
  size_t WaitingBefore(const Place& place) const;

  // The room for one range.
  struct Grant {
    uint64_t bytes = 0;
    size_t lane = 0;  // The idlest connection.
    Instant at;
    std::optional<size_t> overdue_lane;  // Only for a repeated range.
  };
  // Returns nothing unless `place` is first and the window has room. If only
  // time is lacking, lowers `wait` to that time.
  std::optional<Grant> TryGrant(const Place& place, uint64_t bytes,
                                absl::Duration* wait);
  // Makes room for an overdue range on another connection.
  Grant GrantAgain(const Grant& overdue);
  // Ends a grant, of which `on_wire` bytes count against bulk.max_rate.
  void Return(const Grant& grant, uint64_t on_wire, bool arrived);
  // Waits until a grant or a turn may have become possible since `seen`, which
  // is 0 or an earlier result, but for no longer than `longest`.
  uint64_t AwaitChange(uint64_t seen, absl::Duration longest);

  // Measures `bytes` of a store's stream, which had to wait if `blocked`. Calls
  // `pause` until the stream may continue, and returns its first error.
  absl::Status PaceStream(
      uint64_t bytes, bool blocked,
      absl::FunctionRef<absl::Status(absl::Duration)> pause);
  // Ends the measurement, because a new stream finds empty buffers.
  void StartStream();

  void AddCall(absl::Duration took, bool idle);
  // Returns to the first window.
  void ForgetRanges();

  LinkControl control() const;
  // Returns whether no range has been under way since `start`.
  bool IdleSince(Instant start) const;

 private:
  size_t IdlestLane(std::optional<size_t> overdue_lane)
      ABSL_EXCLUSIVE_LOCKS_REQUIRED(mu_);
  Grant OnLane(uint64_t bytes, size_t lane) ABSL_EXCLUSIVE_LOCKS_REQUIRED(mu_);
  void MeasureStream(uint64_t bytes, bool blocked);

  Clock* const clock_;
  RateLimiter limit_;
  RateLimiter stream_pace_;
  mutable Mutex mu_;
  WaitPoint changed_;
  uint64_t changes_ ABSL_GUARDED_BY(mu_) = 1;
  LinkSamples samples_ ABSL_GUARDED_BY(mu_);
  uint64_t places_ ABSL_GUARDED_BY(mu_) = 0;
  std::set<Place> waiting_ ABSL_GUARDED_BY(mu_);
  // The bytes in flight, by connection.
  std::array<uint64_t, kMaxConnections> lanes_ ABSL_GUARDED_BY(mu_) = {};
  size_t next_lane_ ABSL_GUARDED_BY(mu_) = 0;
  // The last connections whose range was overtaken by its repeat, and the end
  // of their rest.
  std::deque<std::pair<size_t, Instant>> resting_ ABSL_GUARDED_BY(mu_);
  size_t grants_ ABSL_GUARDED_BY(mu_) = 0;  // Grants not yet returned.
  Instant returned_at_ ABSL_GUARDED_BY(mu_) = -absl::InfiniteDuration();
  Instant paced_until_ ABSL_GUARDED_BY(mu_) = -absl::InfiniteDuration();
  // A stream's first wait, and its bytes since then.
  std::optional<Instant> blocked_at_ ABSL_GUARDED_BY(mu_);
  uint64_t streamed_ ABSL_GUARDED_BY(mu_) = 0;
};

}  // namespace diloco

#endif  // COMMON_TRANSFER_LINK_QUEUE_H_
