// AdamW on the flat buffers, wherever they have a second moment.
#ifndef WORKER_TRAIN_ADAMW_H_
#define WORKER_TRAIN_ADAMW_H_

#include "worker/train/kernels/ops.h"
#include "worker/train/optimizer.h"

namespace diloco {

class AdamW final : public Optimizer {
 public:
  explicit AdamW(const OptimizerSetup& setup);

  void AddCoupledMean(const at::Tensor& mean) const override;
  void Step(const AdamWStep& step, const at::Tensor& coupled_mean) override;

 private:
  const Ops& ops_;
  const CoupledMoments coupled_;
  AdamWGroup decayed_, undecayed_;
};

}  // namespace diloco

#endif  // WORKER_TRAIN_ADAMW_H_
