#include "common/transfer/download_window.h"

#include <algorithm>

#include "common/wire/limits.h"

namespace diloco {

absl::Status DownloadWindow::Run(
    uint64_t bytes, const Cancellation& cancel,
    const std::function<absl::Status()>& download) {
  constexpr uint64_t kMostBytes = 32 << 20;
  constexpr absl::Duration kSlowChunk = absl::Seconds(5);
  constexpr absl::Duration kLook = absl::Milliseconds(50);
  // A download takes as much of the window as one of its chunks.
  const uint64_t chunk = std::clamp<uint64_t>(bytes, 1, kMaxChunkBytes);
  {
    MutexLock lock(&mu_);
    while (used_ >= size_) {
      if (cancel.requested())
        return absl::CancelledError("the download is no longer wanted");
      freed_.WaitFor(&mu_, kLook);
    }
    used_ += chunk;
  }
  const Instant begin = clock_->Now();
  absl::Status status = download();
  const auto chunks = static_cast<int64_t>(1 + bytes / kMaxChunkBytes);
  MutexLock lock(&mu_);
  if (clock_->Now() - begin > chunks * kSlowChunk) {
    size_ = std::max(size_ / 2, kLeastBytes);
  } else if (status.ok() && 2 * used_ >= size_) {
    size_ = std::min(size_ + 2 * chunk, kMostBytes);
  }
  used_ -= chunk;
  freed_.SignalAll();
  return status;
}

}  // namespace diloco
