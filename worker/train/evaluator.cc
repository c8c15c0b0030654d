// Implements evaluator.h.
#include "worker/train/evaluator.h"

#include <algorithm>

#include "common/base/status_macros.h"
#include "worker/train/backend.h"
#include "worker/train/batch_tensors.h"
#include "worker/train/for_inference.h"
#include "worker/train/kernels/host_memory.h"
#include "worker/train/torch_guard.h"
#include "worker/train/transformer.h"

namespace diloco {
namespace {

class TorchEvaluator final : public Evaluator {
 public:
  TorchEvaluator(const ModelConfig& model, const Backend& backend,
                 ModelWeights weights)
      : model_(model),
        weights_(std::move(weights)),
        transformer_(model, backend.ops, backend.activations.device()) {}

  absl::StatusOr<LossSum> Evaluate(const Batch& batch) override {
    return Guarded("evaluation", [&]() -> absl::StatusOr<LossSum> {
      RETURN_IF_ERROR(CheckBatch(model_, batch));
      LossSum sum;
      sum.tokens = CountedPredictions(batch, 0, batch.windows);
      if (sum.tokens == 0) return sum;
      const Transformer::Inputs inputs = MakeInputs(
          batch, 0, batch.windows, weights_.embedding.value.device());
      sum.loss_sum = transformer_.Loss(weights_, inputs)[0].item<double>();
      TrimHostCache();
      return sum;
    });
  }

 private:
  const ModelConfig model_;
  const ModelWeights weights_;
  Transformer transformer_;
};

}  // namespace

absl::StatusOr<std::unique_ptr<Evaluator>> MakeEvaluator(
    const ModelConfig& model, const Layout& layout,
    absl::Span<const float> params, int threads, const std::string& device) {
  return LoadForInference<Evaluator, TorchEvaluator>("evaluator", model, layout,
                                                     params, threads, device);
}

}  // namespace diloco
