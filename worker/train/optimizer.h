// The inner optimiser of one rank. It works on the buffers of a ModelState,
// which checkpoints carry without knowing what they mean. The device decides on
// clipping and on skipping, so the host need not wait for the gradient's norm.
#ifndef WORKER_TRAIN_OPTIMIZER_H_
#define WORKER_TRAIN_OPTIMIZER_H_

#include <cstdint>
#include <memory>

#include "common/config/run_settings.h"
#include "common/tensor/layout.h"
#include "worker/train/backend.h"
#include "worker/train/model_state.h"

namespace diloco {

// `backend` and `state` must outlive the optimiser.
struct OptimizerSetup {
  const TrainSettings& train;
  const Backend& backend;
  const Layout& layout;
  const RankOptions& rank;
  const ModelState& state;
};

// Methods throw on failure.
class Optimizer {
 public:
  virtual ~Optimizer() = default;

  // Adds this rank's term of the mean of the coupled moments to `mean`.
  virtual void AddCoupledMean(const at::Tensor& mean) const = 0;
  // Updates the master weights and the moments that this rank owns, and may
  // overwrite the gradients. All ranks call Step together.
  virtual void Step(const AdamWStep& step, const at::Tensor& coupled_mean) = 0;
};

std::unique_ptr<Optimizer> MakeOptimizer(const OptimizerSetup& setup);

// Describes step `number` (from 1), which is skipped if the loss or the norm is
// not finite.
AdamWStep DescribeStep(const TrainSettings& train, uint64_t number, double lr,
                       const at::Tensor& loss, const at::Tensor& norm);

}  // namespace diloco

#endif  // WORKER_TRAIN_OPTIMIZER_H_
