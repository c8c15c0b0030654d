#include "common/transfer/transfer_watch.h"

#include <algorithm>
#include <utility>

namespace diloco {
namespace {

// How soon a cancellation is noticed.
constexpr absl::Duration kLook = absl::Milliseconds(50);
constexpr absl::Duration kLongestLook = absl::Milliseconds(400);

}  // namespace

bool PauseUnlessCancelled(absl::Duration pause, Threads* threads,
                          const Cancellation& cancel) {
  Mutex mu;
  WaitPoint never(threads);
  MutexLock lock(&mu);
  while (pause > absl::ZeroDuration() && !cancel.requested()) {
    const absl::Duration slice = std::min(pause, kLook);
    never.WaitFor(&mu, slice);
    pause -= slice;
  }
  return !cancel.requested();
}

CallGroup::Member::Member(CallGroup* group, std::function<void()> cancel)
    : group_(group) {
  MutexLock lock(&group->mu_);
  if (group->ended_) cancel();
  entry_ = group->cancels_.insert(group->cancels_.end(), std::move(cancel));
}

CallGroup::Member::~Member() {
  MutexLock lock(&group_->mu_);
  group_->cancels_.erase(entry_);
}

void CallGroup::End() {
  MutexLock lock(&mu_);
  ended_ = true;
  for (const std::function<void()>& cancel : cancels_) cancel();
}

TransferWatch::TransferWatch(absl::Duration limit, Clock* clock,
                             Threads* threads, const Cancellation& cancel,
                             std::function<bool()> doubted)
    : limit_(limit),
      clock_(clock),
      cancel_(cancel),
      doubted_(std::move(doubted)),
      changed_(threads),
      last_(clock->Now()),
      thread_(threads->Start([this] {
        if (Watch()) End();
      })) {}

TransferWatch::~TransferWatch() {
  {
    MutexLock lock(&mu_);
    done_ = true;
    changed_.SignalAll();
  }
  thread_->Join();
}

void TransferWatch::Progress() {
  MutexLock lock(&mu_);
  last_ = clock_->Now();
}

bool TransferWatch::Watch() {
  absl::Duration look = kLook;
  MutexLock lock(&mu_);
  while (!done_ && !ended()) {
    if (cancel_.requested()) return true;
    const absl::Duration still = clock_->Now() - last_;
    if (still >= limit_ || (still >= kLimitInDoubt && doubted_ && doubted_())) {
      stalled_ = true;
      return true;
    }
    // A call that waits for long need not be watched so closely.
    changed_.WaitFor(&mu_, look);
    look = std::min(2 * look, kLongestLook);
  }
  return false;
}

}  // namespace diloco
