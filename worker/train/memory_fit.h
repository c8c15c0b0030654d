// Fits a batch into memory. When an attempt runs out, the micro-batch is
// halved, and once it is a single sequence, recomputation is switched on. The
// batch itself never changes.
#ifndef WORKER_TRAIN_MEMORY_FIT_H_
#define WORKER_TRAIN_MEMORY_FIT_H_

#include <cstdint>
#include <functional>

#include "absl/status/status.h"

namespace diloco {

class MemoryFit {
 public:
  // `micro_batch` is in sequences; 0 is the whole batch.
  MemoryFit(int64_t micro_batch, bool recompute)
      : micro_batch_(micro_batch), recompute_(recompute) {}

  // Repeats attempt(micro-batch, recompute) while it returns RESOURCE_EXHAUSTED
  // and something is left to try. What worked is kept, and logged once.
  absl::Status Run(int64_t sequences,
                   const std::function<absl::Status(int64_t, bool)>& attempt);

 private:
  int64_t micro_batch_;
  bool recompute_;
};

}  // namespace diloco

#endif  // WORKER_TRAIN_MEMORY_FIT_H_
