// Moves a file over a link in ranges, side by side, as the link's queue allows.
#ifndef COMMON_TRANSFER_RANGE_MOVER_H_
#define COMMON_TRANSFER_RANGE_MOVER_H_

#include <cstdint>
#include <functional>
#include <string>
#include <vector>

#include "absl/status/status.h"
#include "common/transfer/transfer.h"

namespace diloco {

// One attempt at one range.
struct RangeCall {
  uint64_t offset = 0;
  uint64_t bytes = 0;
  size_t lane = 0;
  CallGroup group;
  TransferWatch* watch = nullptr;  // For the progress of each chunk.
  // The results. A call that failed may have received a prefix.
  uint64_t on_wire = 0;
  std::vector<std::string> received;
};

// A RangeMover is for one thread at a time. `transfer` must outlive it.
class RangeMover {
 public:
  using Step = std::function<absl::Status(RangeCall&)>;
  // Each `move` has a thread of its own, and may run twice for one range. The
  // caller's thread passes the ranges to `keep`, if that is set, in order and
  // up to the first that failed.
  RangeMover(Transfer* transfer, Step move, Step keep = nullptr);

  // Moves the bytes from `offset` on, with up to `at_once` ranges under way.
  // Returns the first failure, or DEADLINE_EXCEEDED after a stall.
  absl::Status Run(uint64_t offset, size_t at_once);

 private:
  Transfer* const transfer_;
  const Step move_;
  const Step keep_;
  bool fruitless_ = false;  // The last run stalled before its first range.
};

}  // namespace diloco

#endif  // COMMON_TRANSFER_RANGE_MOVER_H_
