// AdamW on the flat buffers, with clipping by the global norm. The device
// decides on clipping and on skipping, so the host need not wait for the norm.
#ifndef WORKER_TRAIN_ADAMW_H_
#define WORKER_TRAIN_ADAMW_H_

#include <cstdint>

#include "common/config/run_settings.h"
#include "common/tensor/layout.h"
#include "worker/train/kernels/ops.h"

namespace diloco {

class AdamW {
 public:
  // Moments start at zero. `ops` must outlive it.
  AdamW(const TrainSettings& settings, const Layout& layout, const Ops& ops,
        const at::Tensor& values, const at::Tensor& grads);

  // The gradients' L2 norm, as an fp64 scalar on the device.
  at::Tensor GradientNorm() const;
  // Takes step `number` (from 1), unless the loss or the norm is not finite.
  void Step(uint64_t number, double lr, const at::Tensor& loss,
            const at::Tensor& norm);

  // 0 is exp_avg, and 1 is exp_avg_sq.
  const at::Tensor& moment(size_t index) const { return moments_[index]; }

 private:
  const TrainSettings settings_;
  const Ops& ops_;
  const at::Tensor grads_;
  const at::Tensor moments_[2];
  AdamWGroup decayed_, undecayed_;
};

}  // namespace diloco

#endif  // WORKER_TRAIN_ADAMW_H_
