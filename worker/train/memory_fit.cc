#include "worker/train/memory_fit.h"

#include <algorithm>

#include "common/base/logging.h"

namespace diloco {

absl::Status MemoryFit::Run(
    int64_t sequences,
    const std::function<absl::Status(int64_t, bool)>& attempt) {
  for (bool changed = false;; changed = true) {
    const int64_t size =
        micro_batch_ > 0 ? std::min(micro_batch_, sequences) : sequences;
    absl::Status status = attempt(size, recompute_);
    if (status.ok() && changed) {
      DILOCO_LOG(WARNING)
          << "out of memory; continuing with the same batch and micro_batch="
          << size << " recompute=" << (recompute_ ? "full" : "none");
    }
    if (!absl::IsResourceExhausted(status)) return status;
    if (size == 1 && recompute_) return status;
    recompute_ |= size == 1;
    micro_batch_ = (size + 1) / 2;
  }
}

}  // namespace diloco
