// Bounds the bytes that all downloads hold in memory. Each has one chunk in
// flight. Chunks shrink as the budget runs out, so that stalled readers can
// neither fill the memory nor block the others.
#ifndef COORDINATOR_SERVICE_DOWNLOAD_BUDGET_H_
#define COORDINATOR_SERVICE_DOWNLOAD_BUDGET_H_

#include <algorithm>
#include <atomic>
#include <cstdint>

namespace diloco {

// Thread-safe.
class DownloadBudget {
 public:
  static constexpr int64_t kBytes = 16 << 20;
  // Granted even when the budget is spent.
  static constexpr int64_t kSmallestChunk = 32 << 10;

  // The size of a download's next chunk, which it gives back afterwards.
  int64_t Take(int64_t wanted) {
    const int64_t bytes = std::min(wanted, std::max(free_ / 8, kSmallestChunk));
    free_ -= bytes;
    return bytes;
  }
  void GiveBack(int64_t bytes) { free_ += bytes; }

 private:
  std::atomic<int64_t> free_ = kBytes;
};

}  // namespace diloco

#endif  // COORDINATOR_SERVICE_DOWNLOAD_BUDGET_H_
