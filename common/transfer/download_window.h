// Limits how many downloads share a link. A long link needs many at once. On a
// narrow one, each would wait so long for a chunk that it counted as stalled.
#ifndef COMMON_TRANSFER_DOWNLOAD_WINDOW_H_
#define COMMON_TRANSFER_DOWNLOAD_WINDOW_H_

#include <cstdint>
#include <functional>

#include "absl/status/status.h"
#include "common/base/clock.h"
#include "common/base/mutex.h"
#include "common/base/threads.h"
#include "common/transfer/transfer_watch.h"

namespace diloco {

// A window in use grows with each quick download, and halves after a slow one.
// Thread-safe.
class DownloadWindow {
 public:
  DownloadWindow(Clock* clock, Threads* threads)
      : clock_(clock), freed_(threads) {}

  // Calls `download` once there is room for a file of `bytes`, or returns
  // CANCELLED.
  absl::Status Run(uint64_t bytes, const Cancellation& cancel,
                   const std::function<absl::Status()>& download);

 private:
  static constexpr uint64_t kLeastBytes = 256 << 10;

  Clock* const clock_;
  Mutex mu_;
  WaitPoint freed_;
  uint64_t size_ ABSL_GUARDED_BY(mu_) = kLeastBytes;
  uint64_t used_ ABSL_GUARDED_BY(mu_) = 0;
};

}  // namespace diloco

#endif  // COMMON_TRANSFER_DOWNLOAD_WINDOW_H_
