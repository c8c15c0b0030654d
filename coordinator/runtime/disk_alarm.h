// Tells operators that updates cannot be written, for want of space or because
// their directory cannot be used: once when it begins, in /readyz while it
// lasts, and when it is over. Used by the uploads; thread-safe.
#ifndef COORDINATOR_RUNTIME_DISK_ALARM_H_
#define COORDINATOR_RUNTIME_DISK_ALARM_H_

#include <cstdint>
#include <string>

#include "absl/status/status.h"
#include "common/base/clock.h"
#include "common/base/logging.h"
#include "common/base/mutex.h"

namespace diloco {

class DiskAlarm {
 public:
  // Records why a spool cannot be begun or written, and returns failures().
  uint64_t Raise(const absl::Status& status, Instant now) {
    MutexLock lock(&mu_);
    if (trouble_.empty()) {
      DILOCO_LOG(ERROR)
          << "updates cannot be written; workers keep retrying error=\""
          << status.message() << "\"";
    }
    trouble_ = std::string(status.message());
    raised_at_ = now;
    return ++failures_;
  }

  // A whole update was written: only that ends the alarm, so that a disk that
  // is nearly full does not report in turns. `seen` is failures() as of when
  // the upload began or last failed. If another has failed since, the alarm
  // stays, because this one may have reserved its room before the disk filled.
  void Clear(uint64_t seen) {
    MutexLock lock(&mu_);
    if (trouble_.empty() || seen != failures_) return;
    trouble_.clear();
    DILOCO_LOG(INFO) << "updates can be written again";
  }

  // Empty: none.
  std::string trouble() const {
    MutexLock lock(&mu_);
    return trouble_;
  }

  // Returns when an upload last failed.
  Instant raised_at() const {
    MutexLock lock(&mu_);
    return raised_at_;
  }

  // Returns how often Raise has been called.
  uint64_t failures() const {
    MutexLock lock(&mu_);
    return failures_;
  }

 private:
  mutable Mutex mu_;
  std::string trouble_ ABSL_GUARDED_BY(mu_);
  Instant raised_at_ ABSL_GUARDED_BY(mu_);
  uint64_t failures_ ABSL_GUARDED_BY(mu_) = 0;
};

}  // namespace diloco

#endif  // COORDINATOR_RUNTIME_DISK_ALARM_H_
