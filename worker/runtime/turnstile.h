// Lets threads do something one at a time, in the order of their tickets.
#ifndef WORKER_RUNTIME_TURNSTILE_H_
#define WORKER_RUNTIME_TURNSTILE_H_

#include <cstdint>
#include <iterator>
#include <set>

#include "common/base/mutex.h"
#include "common/base/threads.h"

namespace diloco {

// This class is thread-safe. Every ticket must be returned, with or without
// waiting.
class Turnstile {
 public:
  explicit Turnstile(Threads* threads) : returned_(threads) {}

  uint64_t Ticket() {
    MutexLock lock(&mu_);
    out_.insert(next_);
    return next_++;
  }
  // Waits until at most `ahead` earlier tickets are out.
  void Wait(uint64_t ticket, int ahead = 0) {
    MutexLock lock(&mu_);
    while (std::distance(out_.begin(), out_.lower_bound(ticket)) > ahead)
      returned_.Wait(&mu_);
  }
  // Gives the ticket back. Returning it again does nothing.
  void Return(uint64_t ticket) {
    MutexLock lock(&mu_);
    out_.erase(ticket);
    returned_.SignalAll();
  }

 private:
  Mutex mu_;
  WaitPoint returned_;
  uint64_t next_ ABSL_GUARDED_BY(mu_) = 0;
  std::set<uint64_t> out_ ABSL_GUARDED_BY(mu_);
};

}  // namespace diloco

#endif  // WORKER_RUNTIME_TURNSTILE_H_
