// Shows the progress of a long upload or download on the terminal's status
// line. Short transfers show nothing, and neither do log files or pipes.
#ifndef COMMON_BASE_TRANSFER_PROGRESS_H_
#define COMMON_BASE_TRANSFER_PROGRESS_H_

#include <cstdint>
#include <optional>

#include "common/base/clock.h"

namespace diloco {

// This class is not thread-safe.
class TransferProgress {
 public:
  // `verb` is a literal such as "uploading".
  TransferProgress(const char* verb, uint64_t total_bytes, const Clock* clock)
      : verb_(verb), total_bytes_(total_bytes), clock_(clock) {}
  ~TransferProgress();
  TransferProgress(const TransferProgress&) = delete;
  TransferProgress& operator=(const TransferProgress&) = delete;

  // Reports the position in the file. The rate is measured from the first
  // call, so the bytes that a resumed transfer skips do not inflate it.
  void Update(uint64_t bytes);

 private:
  const char* const verb_;
  const uint64_t total_bytes_;
  const Clock* const clock_;
  std::optional<uint64_t> first_bytes_;
  Instant first_at_;
  Instant next_draw_;
  bool drawn_ = false;
};

}  // namespace diloco

#endif  // COMMON_BASE_TRANSFER_PROGRESS_H_
