#include "worker/train/spare_memory.h"

#include <algorithm>

#include "common/model/training_cost.h"
#include "worker/train/model_state.h"
#include "worker/train/torch_guard.h"

namespace diloco {
namespace {

// LibTorch serves smaller tensors from segments of 20 and 2 MiB.
constexpr int64_t kSegmentBytes = 22 << 20;

int64_t TemporaryBytes(const RunSettings& settings, const Layout& layout,
                       const TrainingMode& mode) {
  // A transfer holds two pieces in fp32, and one in bf16.
  int64_t most = 10 * std::min(kTransferElements, layout.elements);
  if (!settings.flatten && !mode.optimizer->orthogonalizes) return most;
  const int64_t width = mode.bf16 && !settings.flatten ? 2 : 4;
  for (const TensorSpec& tensor : layout.tensors) {
    if (tensor.decl.tensor_class != TensorClass::kMatrix) continue;
    const int64_t side = std::ranges::min(tensor.decl.shape);
    // Newton-Schulz holds its input, two iterates and two Gram matrices.
    most = std::max(most, width * (3 * tensor.elements + 2 * side * side));
  }
  return most;
}

}  // namespace

absl::StatusOr<bool> ShouldShardFurther(const Device& device,
                                        const RunSettings& settings,
                                        const Layout& layout,
                                        const RankOptions& rank) {
  const TrainingMode mode = {
      .gpu = true,
      .bf16 = settings.train.precision == Precision::kBf16 && device.HasBf16(),
      .optimizer = settings.train.optimizer};
  const auto bytes = [&](Sharding shard) {
    return RankStateBytes(settings.model, layout.elements, mode, rank.ranks,
                          shard);
  };
  const Sharding next = rank.sharding == Sharding::kNone ? Sharding::kOptimizer
                                                         : Sharding::kGradients;
  if (!device.gpu || bytes(next) >= bytes(rank.sharding)) return false;
  absl::Status status = Guarded("trainer", [&] {
    at::empty({TemporaryBytes(settings, layout, mode) + kSegmentBytes},
              at::TensorOptions(at::kByte).device(device.torch_name))
        .reset();
    CurrentGpuPlatform()->EmptyCache();
    return absl::OkStatus();
  });
  if (status.ok() || absl::IsResourceExhausted(status)) return !status.ok();
  return status;
}

}  // namespace diloco
