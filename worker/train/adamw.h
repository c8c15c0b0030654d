// AdamW on the flat buffers, with clipping by the global norm. The device
// decides on clipping and on skipping, so the host need not wait for the norm.
#ifndef WORKER_TRAIN_ADAMW_H_
#define WORKER_TRAIN_ADAMW_H_

#include <array>
#include <cstdint>

#include "common/config/run_settings.h"
#include "common/tensor/layout.h"
#include "worker/train/kernels/ops.h"

namespace diloco {

// Flat fp32 buffers of one length.
struct OptimizerSlice {
  std::array<at::Tensor, 3> state;  // Master weights, exp_avg and exp_avg_sq.
  at::Tensor grads;
  int64_t decayed = 0;  // Weight decay applies to so many from the start.
};

// Second moments that are replaced by their mean before each step.
struct CoupledMoments {
  std::vector<at::Tensor> parts;  // This rank's views of exp_avg_sq.
  int64_t elements = 0;           // In the parts of all ranks.
};

class AdamW {
 public:
  // `ops` must outlive it.
  AdamW(const TrainSettings& settings, const Ops& ops,
        const std::vector<OptimizerSlice>& slices, CoupledMoments coupled);

  // Adds this rank's term of the mean of the coupled moments to `mean`.
  void AddCoupledMean(const at::Tensor& mean) const;
  // Takes step `number` (from 1), unless the loss or the norm is not finite.
  void Step(uint64_t number, double lr, const at::Tensor& loss,
            const at::Tensor& norm, const at::Tensor& coupled_mean);

 private:
  const TrainSettings settings_;
  const Ops& ops_;
  const CoupledMoments coupled_;
  AdamWGroup decayed_, undecayed_;
};

}  // namespace diloco

#endif  // WORKER_TRAIN_ADAMW_H_
