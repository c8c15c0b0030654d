// Lets threads pause until their owner stops them.
#ifndef COMMON_BASE_STOP_SIGNAL_H_
#define COMMON_BASE_STOP_SIGNAL_H_

#include "absl/time/time.h"
#include "common/base/mutex.h"
#include "common/base/threads.h"

namespace diloco {

// This class is thread-safe.
class StopSignal {
 public:
  explicit StopSignal(Threads* threads) : changed_(threads) {}

  void Stop() {
    MutexLock lock(&mu_);
    stopped_ = true;
    changed_.SignalAll();
  }
  bool stopped() const {
    MutexLock lock(&mu_);
    return stopped_;
  }
  // Sleeps for up to `time`, and wakes early on Stop(). Returns false if Stop()
  // has been called, before or during the pause.
  bool Pause(absl::Duration time) {
    MutexLock lock(&mu_);
    if (!stopped_) changed_.WaitFor(&mu_, time);
    return !stopped_;
  }

 private:
  mutable Mutex mu_;
  WaitPoint changed_;
  bool stopped_ ABSL_GUARDED_BY(mu_) = false;
};

}  // namespace diloco

#endif  // COMMON_BASE_STOP_SIGNAL_H_
