// Repeats work on a thread of its own, in real time.
#ifndef COMMON_BASE_PERIODIC_TASK_H_
#define COMMON_BASE_PERIODIC_TASK_H_

#include <functional>
#include <thread>
#include <utility>

#include "common/base/mutex.h"

namespace diloco {

class PeriodicTask {
 public:
  // Calls `work` at once, and again after each pause.
  PeriodicTask(absl::Duration pause, std::function<void()> work)
      : thread_([this, pause, work = std::move(work)] {
          MutexLock lock(&mu_);
          while (!ending_) {
            work();
            changed_.WaitFor(&mu_, pause);
          }
        }) {}

  // Stops the repetition, and waits for a call in progress to return.
  ~PeriodicTask() {
    {
      MutexLock lock(&mu_);
      ending_ = true;
      changed_.SignalAll();
    }
    thread_.join();
  }

 private:
  Mutex mu_;
  CondVar changed_;
  bool ending_ ABSL_GUARDED_BY(mu_) = false;
  std::thread thread_;
};

}  // namespace diloco

#endif  // COMMON_BASE_PERIODIC_TASK_H_
