// Implements probe.h.
#include "tests/device/probe.h"

#include <algorithm>

#include "common/base/status_macros.h"
#include "worker/train/backend.h"
#include "worker/train/batch_tensors.h"
#include "worker/train/torch_guard.h"
#include "worker/train/transformer.h"

namespace diloco {
namespace {

std::vector<float> ToVector(const at::Tensor& tensor) {
  const at::Tensor dense = tensor.cpu().to(at::kFloat).contiguous();
  const float* data = dense.data_ptr<float>();
  return std::vector<float>(data, data + dense.numel());
}

Batch WithLastIdAsInput(const Batch& batch) {
  Batch longer;
  longer.windows = batch.windows;
  longer.ids_per_window = batch.ids_per_window + 1;
  for (auto row = batch.ids.begin(); row != batch.ids.end();
       row += batch.ids_per_window) {
    longer.ids.insert(longer.ids.end(), row, row + batch.ids_per_window);
    longer.ids.push_back(0);
  }
  return longer;
}

}  // namespace

absl::StatusOr<ForwardProbe> RunForwardProbe(const ModelConfig& model,
                                             const Layout& layout,
                                             absl::Span<const float> params,
                                             const Batch& batch,
                                             const TorchOptions& options,
                                             Precision precision) {
  RETURN_IF_ERROR(CheckBatch(model, batch));
  if (static_cast<int64_t>(params.size()) != layout.elements) {
    return absl::InvalidArgumentError(absl::StrCat(
        params.size(), " parameter values for a layout of ", layout.elements));
  }
  return Guarded("forward probe", [&]() -> absl::StatusOr<ForwardProbe> {
    ASSIGN_OR_RETURN(
        const Backend backend,
        OpenBackend(options.device, options.threads, model, precision));
    const at::Device device = backend.activations.device();
    const at::Tensor grads = at::zeros({layout.elements}, device);
    const ModelWeights weights = BindWeights(
        model, layout, ValuesOver(params).to(backend.activations), grads);
    const Transformer transformer(model, backend.ops, device);
    ForwardProbe probe;
    const double tokens =
        static_cast<double>(CountedPredictions(batch, 0, batch.windows));
    if (tokens > 0) {
      const at::Tensor losses = transformer.LossAndGradient(
          weights, MakeInputs(batch, 0, batch.windows, device), 1.0 / tokens,
          options.recompute);
      probe.loss = losses[0].item<double>() / tokens;
      probe.z_loss = losses[1].item<double>() / tokens;
    }
    probe.grads = ToVector(grads);
    if (batch.ids_per_window <= model.max_positions) {
      const Transformer::Inputs inputs =
          MakeInputs(WithLastIdAsInput(batch), 0, batch.windows, device);
      probe.logits =
          ToVector(transformer.Logits(weights, inputs, std::ssize(batch.ids)));
    }
    return probe;
  });
}

}  // namespace diloco
