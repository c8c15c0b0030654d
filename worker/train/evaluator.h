// The loss of a model, without what training needs: no gradients, no optimiser.
// Used by `eval`. No torch in this header.
#ifndef WORKER_TRAIN_EVALUATOR_H_
#define WORKER_TRAIN_EVALUATOR_H_

#include <memory>

#include "absl/status/statusor.h"
#include "absl/types/span.h"
#include "common/model/model_config.h"
#include "common/tensor/layout.h"
#include "worker/sync/batch.h"

namespace diloco {

// One thread at a time.
class Evaluator {
 public:
  virtual ~Evaluator() = default;
  // As Trainer::Evaluate.
  virtual absl::StatusOr<LossSum> Evaluate(const Batch& batch) = 0;
};

// `params` has layout.elements values, which are not copied: they outlive the
// evaluator. A GPU gets a copy of them.
absl::StatusOr<std::unique_ptr<Evaluator>> MakeEvaluator(
    const ModelConfig& model, const Layout& layout,
    absl::Span<const float> params, int threads,
    const std::string& device = "cpu");

}  // namespace diloco

#endif  // WORKER_TRAIN_EVALUATOR_H_
