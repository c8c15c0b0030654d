#include "coordinator/cli/pause_plan.h"

#include <algorithm>
#include <vector>

#include "common/model/training_cost.h"
#include "common/tensor/part_file.h"

namespace diloco {
namespace {

// These are assumed for H100s with 400 Gbit/s each, in bytes or FLOPs a second.
constexpr double kPinnedCopyRate = 45e9;
constexpr double kPlainCopyRate = 10e9;
constexpr double kCollectiveRate = 50e9;
constexpr double kPageCacheRate = 6e9;
constexpr double kProductRate = 500e12;
// These seconds a parameter were measured on one EPYC core. Rank 0 has eight.
constexpr double kEncodeSeconds = 1.45e-9 / 8;
constexpr double kMergeSeconds = 0.6e-9 / 8;
constexpr double kDigestSeconds = 1.35e-9 / 8;
constexpr double kCheckpointPeriod = 300;
// A worker spaces its checkpoints so that they take no larger share.
constexpr double kLargestCheckpointShare = 0.05;

// Returns the time to move fp32 values between rank 0's host and all GPUs.
double CrossingSeconds(int64_t elements, int ranks) {
  return 4 * static_cast<double>(elements) *
         (1 / kPinnedCopyRate + (ranks > 1 ? 1 / kCollectiveRate : 0));
}

// A matrix crosses once more, and one rank makes its five Newton-Schulz steps.
double FlatteningSeconds(const Layout& layout, int ranks) {
  std::vector<double> sums(layout.fragments.size()), largest = sums;
  double seconds = 0;
  for (const TensorSpec& tensor : layout.tensors) {
    if (tensor.decl.tensor_class != TensorClass::kMatrix) continue;
    const double flops = NewtonSchulzFlops(tensor.decl);
    const int fragment = tensor.decl.fragment;
    sums[fragment] += flops;
    largest[fragment] = std::max(largest[fragment], flops);
    seconds += CrossingSeconds(tensor.elements, ranks);
  }
  for (size_t i = 0; i < sums.size(); ++i) {
    seconds += std::max(largest[i], sums[i] / ranks) / kProductRate;
  }
  return seconds;
}

double LocalSyncSeconds(const RunConfig::Sync& sync, const Layout& layout,
                        int ranks) {
  const auto elements = static_cast<double>(layout.elements);
  const double crossing = CrossingSeconds(layout.elements, ranks);
  const bool slips = sync.merge == MergeMode::kSlip;
  double seconds = 2 * crossing + elements * kMergeSeconds;
  if (sync.flatten) {
    // A merge that slips also needs the weights that the update was made from.
    seconds += FlatteningSeconds(layout, ranks) + (slips ? crossing : 0);
  }
  // The ranks gather the weights that they have mixed, in bf16.
  if (ranks > 1 && (slips || sync.mix > 0)) {
    seconds += 2 * elements / kCollectiveRate;
  }
  if (sync.overlap > 0) return seconds;
  return seconds + elements * (kEncodeSeconds + kDigestSeconds) +
         static_cast<double>(PartFileBytes(sync.up, layout.elements)) /
             kPageCacheRate;
}

double EvaluationSeconds(const RunConfig& config, const Layout& layout,
                         const PausePlanInput& input) {
  const RunConfig::Eval& eval = config.eval;
  if (!eval.shard.has_value() || eval.every == 0) return 0;
  const uint64_t tokens =
      eval.tokens == 0 ? eval.shard_ids : std::min(eval.tokens, eval.shard_ids);
  const double batches = static_cast<double>(tokens) / input.workers /
                         static_cast<double>(config.train.batch_tokens);
  // A forward pass takes a third of a step.
  return (batches * input.step_seconds / 3 +
          CrossingSeconds(layout.elements, input.ranks)) /
         eval.every;
}

OptimizerPlan OptimizerPlanOf(const RunConfig& config, const Layout& layout,
                              int ranks) {
  OptimizerPlan plan;
  if (!config.train.optimizer->orthogonalizes) return plan;
  double largest = 0, elements = 0;
  for (const TensorSpec& tensor : layout.tensors) {
    if (tensor.decl.tensor_class != TensorClass::kMatrix) continue;
    plan.flops += NewtonSchulzFlops(tensor.decl);
    largest = std::max(largest, NewtonSchulzFlops(tensor.decl));
    elements += static_cast<double>(tensor.elements);
  }
  // Each matrix travels to its rank and back, in bf16.
  plan.seconds = std::max(largest, plan.flops / ranks) / kProductRate +
                 (ranks > 1 ? 2 * 2 * elements / kCollectiveRate : 0);
  return plan;
}

}  // namespace

PausePlan PausePlanOf(const RunConfig& config, const Layout& layout,
                      const PausePlanInput& input) {
  PausePlan plan;
  plan.sync_seconds = LocalSyncSeconds(config.sync, layout, input.ranks);
  plan.optimizer = OptimizerPlanOf(config, layout, input.ranks);
  plan.network_seconds = input.network_seconds;
  plan.evaluation_seconds = EvaluationSeconds(config, layout, input);
  const double steps = input.step_seconds * config.sync.interval;
  const double interval = steps + plan.sync_seconds + plan.network_seconds +
                          plan.evaluation_seconds;
  // Rank 0 copies the global model, any residual, and its share of the state.
  const double copies =
      (MakeRunSettings(config, layout).error_feedback ? 2 : 1) +
      3.0 / input.ranks;
  const double copying =
      4 * copies * static_cast<double>(layout.elements) / kPlainCopyRate;
  plan.checkpoint_seconds =
      interval * std::min(copying / kCheckpointPeriod, kLargestCheckpointShare);
  plan.share_in_steps = steps / (interval + plan.checkpoint_seconds);
  return plan;
}

}  // namespace diloco
