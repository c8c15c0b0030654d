// What a worker's heartbeats say about its transfers to and from the store,
// which the coordinator does not see itself.
#ifndef COMMON_TRANSFER_STORE_NEWS_H_
#define COMMON_TRANSFER_STORE_NEWS_H_

#include <cstdint>
#include <string>
#include <utility>

#include "absl/status/status.h"
#include "absl/strings/str_cat.h"
#include "common/base/mutex.h"

namespace diloco {

// Thread-safe.
class StoreNews {
 public:
  // One failure may be a URL that has just expired.
  static constexpr int kFailuresUntilTrouble = 3;

  struct Report {
    // The bytes and the errors count from the last report.
    uint64_t bytes_received = 0;
    uint64_t errors = 0;
    std::string trouble;  // Why transfers keep failing, if they do.
  };

  void AddReceived(uint64_t bytes) {
    MutexLock lock(&mu_);
    bytes_received_ += bytes;
  }

  // Takes the outcome of an attempt to move some slices.
  void Note(bool up, const absl::Status& outcome) {
    MutexLock lock(&mu_);
    Streak& streak = up ? up_ : down_;
    streak = {outcome.ok() ? 0 : streak.failures + 1,
              std::string(outcome.message())};
    if (!outcome.ok()) ++errors_;
  }

  Report Take() {
    MutexLock lock(&mu_);
    Report report = {std::exchange(bytes_received_, 0),
                     std::exchange(errors_, 0), ""};
    if (down_.failures >= kFailuresUntilTrouble) {
      report.trouble = absl::StrCat("downloads fail: ", down_.reason);
    } else if (up_.failures >= kFailuresUntilTrouble) {
      report.trouble = absl::StrCat("uploads fail: ", up_.reason);
    }
    return report;
  }

  // Keeps the counts of a report that did not arrive for the next one.
  void GiveBack(const Report& report) {
    MutexLock lock(&mu_);
    bytes_received_ += report.bytes_received;
    errors_ += report.errors;
  }

 private:
  struct Streak {
    int failures = 0;
    std::string reason;
  };

  Mutex mu_;
  uint64_t bytes_received_ ABSL_GUARDED_BY(mu_) = 0;
  uint64_t errors_ ABSL_GUARDED_BY(mu_) = 0;
  Streak up_ ABSL_GUARDED_BY(mu_);
  Streak down_ ABSL_GUARDED_BY(mu_);
};

}  // namespace diloco

#endif  // COMMON_TRANSFER_STORE_NEWS_H_
