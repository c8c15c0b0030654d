// Puts a model's parameters on a device in fp32, for the evaluator and the
// generator.
#ifndef WORKER_TRAIN_FOR_INFERENCE_H_
#define WORKER_TRAIN_FOR_INFERENCE_H_

#include <cstdint>
#include <memory>
#include <string>

#include "absl/status/statusor.h"
#include "absl/strings/str_cat.h"
#include "absl/types/span.h"
#include "common/base/status_macros.h"
#include "worker/train/backend.h"
#include "worker/train/torch_guard.h"
#include "worker/train/weights.h"

namespace diloco {

// Opens `device`, and constructs a Tool from the model, the backend and the
// weights. On the CPU, the weights are views of `params`, which must outlive
// the result. `what` names the tool in errors.
template <typename Interface, typename Tool>
absl::StatusOr<std::unique_ptr<Interface>> LoadForInference(
    absl::string_view what, const ModelConfig& model, const Layout& layout,
    absl::Span<const float> params, int threads, const std::string& device) {
  if (static_cast<int64_t>(params.size()) != layout.elements) {
    return absl::InvalidArgumentError(absl::StrCat(
        params.size(), " parameter values for a layout of ", layout.elements));
  }
  return Guarded(what, [&]() -> absl::StatusOr<std::unique_ptr<Interface>> {
    ASSIGN_OR_RETURN(const Backend backend,
                     OpenBackend(device, threads, model, Precision::kFp32));
    const at::Tensor values = ValuesOver(params).to(backend.activations);
    return std::unique_ptr<Interface>(std::make_unique<Tool>(
        model, backend, BindWeights(model, layout, values)));
  });
}

}  // namespace diloco

#endif  // WORKER_TRAIN_FOR_INFERENCE_H_
