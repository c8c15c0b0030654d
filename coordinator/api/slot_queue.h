// Holds the BeginUpload calls that found every upload slot taken, and repeats
// one whenever an upload ends. The lowest fragment goes first, so that its
// outer step can overlap with the other uploads.
#ifndef COORDINATOR_API_SLOT_QUEUE_H_
#define COORDINATOR_API_SLOT_QUEUE_H_

#include <atomic>
#include <cstdint>
#include <functional>
#include <map>
#include <memory>
#include <optional>
#include <utility>

#include "common/base/executor.h"
#include "common/base/mutex.h"
#include "coordinator/runtime/coordinator.h"

namespace diloco {

// Thread-safe.
class SlotQueue : public std::enable_shared_from_this<SlotQueue> {
 public:
  struct Call {
    uint32_t fragment = 0;
    Instant until;  // The time at which a waiting call is answered "queued".
    std::function<absl::StatusOr<BeginOutcome>()> begin;  // Blocks.
    std::function<void(absl::StatusOr<BeginOutcome>, bool waited)> answer;
  };

  SlotQueue(Executor* executor, Clock* clock)
      : executor_(executor), clock_(clock) {}

  // Answers the call from another thread, unless this returns an error.
  absl::Status Add(Call call);
  void SlotFreed();
  // Answers the calls whose time is up. This covers the slots that are freed
  // without a call, as when a round closes.
  void Expire();

 private:
  struct Waiter {
    Call call;
    uint64_t number = 0;
    // The latest "queued" outcome; absent until the call has waited.
    std::optional<BeginOutcome> queued = std::nullopt;
  };

  absl::Status Schedule(Waiter waiter);
  void Try(Waiter waiter);

  Executor* const executor_;
  Clock* const clock_;
  std::atomic<uint64_t> calls_ = 0;
  Mutex mu_;
  std::atomic<uint64_t> freed_ = 0;  // Changes only under mu_.
  std::map<std::pair<uint32_t, uint64_t>, Waiter> waiters_ ABSL_GUARDED_BY(mu_);
};

}  // namespace diloco

#endif  // COORDINATOR_API_SLOT_QUEUE_H_
