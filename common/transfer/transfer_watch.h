// Ends calls that are cancelled or that make no progress. gRPC has only total
// deadlines, which a large file on a slow link would always miss.
//
//   TransferWatch watch(limit, clock, threads, cancel);
//   const auto stream = transport->Write(0, &watch);
//   ... watch.Progress() after each chunk ...
//   if (watch.stalled()) ...
#ifndef COMMON_TRANSFER_TRANSFER_WATCH_H_
#define COMMON_TRANSFER_TRANSFER_WATCH_H_

#include <atomic>
#include <functional>
#include <list>
#include <memory>

#include "absl/time/time.h"
#include "common/base/clock.h"
#include "common/base/mutex.h"
#include "common/base/threads.h"

namespace diloco {

// A transfer whose connections may be dead is given up after this long without
// progress.
inline constexpr absl::Duration kLimitInDoubt = absl::Seconds(10);

// Another thread sets it to end a transfer early.
using TransferCancel = std::atomic<bool>;

// The caller's flag and the owner's may each end a transfer. The owner's may be
// null. Both outlive this object.
class Cancellation {
 public:
  Cancellation(const TransferCancel* caller, const TransferCancel* owner)
      : caller_(caller), owner_(owner) {}
  bool requested() const { return *caller_ || (owner_ != nullptr && *owner_); }

 private:
  const TransferCancel* caller_;
  const TransferCancel* owner_;
};

// The calls of a group are cancelled together. Thread-safe.
class CallGroup {
 public:
  // A call belongs to the group for as long as its Member lives. `cancel` must
  // not block. It runs at once if the group has ended already.
  class Member {
   public:
    Member(CallGroup* group, std::function<void()> cancel);
    ~Member();
    Member(const Member&) = delete;
    Member& operator=(const Member&) = delete;

   private:
    CallGroup* const group_;
    std::list<std::function<void()>>::iterator entry_;
  };

  // Cancels all its calls, and those that are added later.
  void End();
  bool ended() const { return ended_; }

 private:
  Mutex mu_;
  std::list<std::function<void()>> cancels_ ABSL_GUARDED_BY(mu_);
  std::atomic<bool> ended_ = false;  // It changes only under mu_.
};

// A group that a thread of its own ends. Thread-safe.
class TransferWatch : public CallGroup {
 public:
  // The group ends when `limit` passes between two calls of Progress, or when
  // `cancel` is requested. While `doubted` returns true, kLimitInDoubt applies
  // too.
  TransferWatch(absl::Duration limit, Clock* clock, Threads* threads,
                const Cancellation& cancel,
                std::function<bool()> doubted = nullptr);
  ~TransferWatch();

  void Progress();
  bool stalled() const { return stalled_; }

 private:
  // Returns true if the calls are to be cancelled.
  bool Watch();

  const absl::Duration limit_;
  Clock* const clock_;
  const Cancellation cancel_;
  const std::function<bool()> doubted_;
  std::atomic<bool> stalled_{false};
  Mutex mu_;
  WaitPoint changed_;
  Instant last_ ABSL_GUARDED_BY(mu_);
  bool done_ ABSL_GUARDED_BY(mu_) = false;
  const std::unique_ptr<Threads::Thread> thread_;
};

// Waits for `pause`, and returns false as soon as `cancel` is requested.
bool PauseUnlessCancelled(absl::Duration pause, Threads* threads,
                          const Cancellation& cancel);

}  // namespace diloco

#endif  // COMMON_TRANSFER_TRANSFER_WATCH_H_
