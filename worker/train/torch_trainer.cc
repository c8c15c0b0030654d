// Implements torch_trainer.h.
#include "worker/train/torch_trainer.h"

#include <mutex>
#include <utility>

#include "absl/strings/str_cat.h"
#include "common/base/logging.h"
#include "common/base/status_macros.h"
#include "worker/sync/trainer.h"
#include "worker/train/torch_guard.h"
#include "worker/train/torch_replica.h"

namespace diloco {
namespace {

void WarnOfDefaultPrecision() {
  static std::once_flag once;
  std::call_once(once, [] {
    DILOCO_LOG(WARNING)
        << "this GPU trains in fp32 because train.precision is not set, and "
           "bf16 is much faster. Run `dilococtl set train.precision bf16`, or "
           "give train-local --precision bf16. To keep fp32 without this "
           "warning, name it in the run file or with --precision";
  });
}

}  // namespace

absl::StatusOr<std::unique_ptr<RankReplica>> MakeRankReplica(
    const ModelConfig& model, const Layout& layout, const TrainSettings& train,
    const TorchOptions& options, const RankOptions& rank) {
  for (const TensorDecl& tensor : ModelTensors(model)) {
    const TensorSpec* spec = layout.Find(tensor.name);
    if (spec == nullptr || spec->decl.shape != tensor.shape) {
      return absl::InvalidArgumentError(absl::StrCat(
          "the layout is not one of this model: tensor ", tensor.name,
          spec == nullptr ? " is missing" : " has another shape"));
    }
  }
  ASSIGN_OR_RETURN(
      const Backend backend,
      OpenBackend(options.device, options.threads, model, train.precision));
  if (train.precision_is_default && rank.rank == 0 && backend.gpu() &&
      backend.device.HasBf16()) {
    WarnOfDefaultPrecision();
  }
  return MakeReplicaOn(backend, model, layout, train,
                       MemoryFit(options.micro_batch, options.recompute), rank);
}

absl::StatusOr<std::unique_ptr<Replica>> MakeTorchReplica(
    const ModelConfig& model, const Layout& layout, const TrainSettings& train,
    const TorchOptions& options) {
  ASSIGN_OR_RETURN(auto alone,
                   MakeRankReplica(model, layout, train, options, {}));
  return AsReplica(std::move(alone));
}

absl::StatusOr<std::unique_ptr<Trainer>> MakeTorchTrainer(
    const ModelConfig& model, const Layout& layout, const TrainSettings& train,
    const TorchOptions& options) {
  ASSIGN_OR_RETURN(std::unique_ptr<Replica> replica,
                   MakeTorchReplica(model, layout, train, options));
  return Guarded("trainer", [&]() -> absl::StatusOr<std::unique_ptr<Trainer>> {
    return std::make_unique<Trainer>(layout, std::move(replica));
  });
}

}  // namespace diloco
