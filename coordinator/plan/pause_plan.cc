#include "coordinator/plan/pause_plan.h"

#include <algorithm>
#include <cmath>
#include <functional>
#include <utility>
#include <vector>

#include "absl/strings/str_format.h"
#include "common/base/quantities.h"
#include "common/model/fragments.h"
#include "common/model/training_cost.h"
#include "common/tensor/part_file.h"
#include "coordinator/plan/run_plan.h"
#include "nlohmann/json.hpp"

namespace diloco {
namespace {

// The rates assumed for H100s with 400 Gbit/s each, in bytes or FLOPs a second.
constexpr double kPinnedCopyRate = 45e9;
constexpr double kPlainCopyRate = 10e9;
constexpr double kCollectiveRate = 50e9;
constexpr double kPageCacheRate = 6e9;
constexpr double kProductRate = 500e12;
constexpr double kTf32Rate = kProductRate / 2;
// Rank 0 collects an update over one TCP connection at a time, and deals out a
// change over four (worker/island/leading_trainer.cc).
constexpr double kConnectionRate = 3e9;
constexpr int kConnectionsOfChange = 4;
// Seconds per parameter, measured on one EPYC core. A rank has eight cores.
constexpr double kEncodeSeconds = 1.45e-9 / 8;
constexpr double kMergeSeconds = 0.6e-9 / 8;
constexpr double kDigestSeconds = 1.35e-9 / 8;
constexpr double kCheckpointPeriod = 300;
// A worker spaces its checkpoints so that they take no larger share.
constexpr double kLargestCheckpointShare = 0.05;
// A Python rank passes this many values through its window in one request. For
// each request the ranks plan and meet, which is assumed to take these seconds,
// and those for each rank.
constexpr double kWindowElements = 1 << 22;
constexpr double kRequestSeconds = 2e-3;
constexpr double kRequestSecondsPerRank = 25e-6;
// The memory for a bridge's window, its threads' buffers and the program.
constexpr uint64_t kFixedBridgeBytes = 200 << 20;

// Returns the time to move fp32 values between the ranks' hosts and all GPUs.
// `copiers` ranks use their own link to the host at once.
double CrossingSeconds(int64_t elements, int ranks, int copiers) {
  return 4 * static_cast<double>(elements) *
         (1 / (kPinnedCopyRate * copiers) +
          (ranks > 1 ? 1 / kCollectiveRate : 0));
}

// A matrix crosses twice instead of once, one rank after another. One rank
// makes its five Newton-Schulz steps.
double FlatteningSeconds(const Layout& layout, int ranks) {
  std::vector<double> sums(layout.fragments.size()), largest = sums;
  double seconds = 0;
  for (const TensorSpec& tensor : layout.tensors) {
    if (tensor.decl.tensor_class != TensorClass::kMatrix) continue;
    const double flops = NewtonSchulzFlops(tensor.decl);
    const int fragment = tensor.decl.fragment;
    sums[fragment] += flops;
    largest[fragment] = std::max(largest[fragment], flops);
    seconds += 2 * CrossingSeconds(tensor.elements, ranks, 1) -
               CrossingSeconds(tensor.elements, ranks, ranks);
  }
  for (size_t i = 0; i < sums.size(); ++i) {
    seconds += std::max(largest[i], sums[i] / ranks) / kTf32Rate;
  }
  return seconds;
}

// Returns the time in which each Python rank moves `elements` values between
// its bridge and the other ranks' GPUs. All ranks do so at once.
double WindowSeconds(double elements, int ranks) {
  return std::ceil(elements / kWindowElements) *
             (kRequestSeconds + ranks * kRequestSecondsPerRank) +
         4 * elements *
             (1 / kPlainCopyRate + 1 / kPinnedCopyRate +
              (ranks > 1 ? 1 / kCollectiveRate : 0));
}

// The matrices of a fragment go to their roots and back in waves, in which each
// rank has one (worker/python/bridge/waves.h). At worst, a rank's whole share
// is in every wave.
double PythonFlatteningSeconds(const Layout& layout, int fragment, int ranks) {
  // Each matrix's FLOPs and number of values.
  std::vector<std::pair<double, double>> matrices;
  for (const TensorSpec& tensor : layout.tensors) {
    if (tensor.decl.fragment == fragment && tensor.decl.shape.size() == 2 &&
        tensor.decl.tensor_class == TensorClass::kMatrix) {
      matrices.emplace_back(NewtonSchulzFlops(tensor.decl), tensor.elements);
    }
  }
  std::ranges::sort(matrices, std::greater());
  const double share =
      static_cast<double>(layout.fragments[fragment].elements) / ranks;
  double seconds = 0;
  for (size_t first = 0; first < matrices.size(); first += ranks) {
    const auto [flops, elements] = matrices[first];
    double in_wave = 0;
    for (size_t i = first; i < std::min(first + ranks, matrices.size()); ++i) {
      in_wave += matrices[i].second;
    }
    seconds += flops / kTf32Rate +
               2 * WindowSeconds(std::min(share, in_wave), ranks) +
               (ranks > 1 ? 2 * 4 * elements / kCollectiveRate : 0);
  }
  return seconds;
}

double PythonSyncSeconds(const RunConfig::Sync& sync, const Layout& layout,
                         int ranks) {
  // A merge that slips also needs the weights that were flattened.
  const int crossings = sync.flatten && sync.merge == MergeMode::kSlip ? 3 : 2;
  double seconds = 0;
  for (int i = 0; i < std::ssize(layout.fragments); ++i) {
    const double share =
        static_cast<double>(layout.fragments[i].elements) / ranks;
    seconds += crossings * WindowSeconds(share, ranks) + share * kMergeSeconds;
    if (sync.flatten) seconds += PythonFlatteningSeconds(layout, i, ranks);
  }
  return seconds;
}

// Returns the time for which rank 0 writes the update and relays both files.
double FileSeconds(const RunConfig::Sync& sync, int64_t elements, int ranks) {
  const auto up = static_cast<double>(PartFileBytes(sync.up, elements));
  const auto down = static_cast<double>(PartFileBytes(sync.down, elements));
  const double relay = (1 - 1.0 / ranks) / kConnectionRate;
  return up * std::max(1 / kPageCacheRate, relay) +
         down * relay / std::clamp(ranks - 1, 1, kConnectionsOfChange);
}

double LocalSyncSeconds(const RunConfig::Sync& sync, const Layout& layout,
                        int ranks) {
  const auto elements = static_cast<double>(layout.elements);
  const double crossing = CrossingSeconds(layout.elements, ranks, ranks);
  const bool slips = sync.merge == MergeMode::kSlip;
  double seconds = 2 * crossing + elements * kMergeSeconds / ranks;
  if (sync.flatten) {
    // A merge that slips also needs the weights that the update was made from.
    seconds += FlatteningSeconds(layout, ranks) + (slips ? crossing : 0);
  }
  // The ranks gather the weights that they have mixed, in bf16.
  if (ranks > 1 && (slips || sync.mix > 0)) {
    seconds += 2 * elements / kCollectiveRate;
  }
  return seconds;
}

// Returns what the overlap cannot hide of the work on the files, once it has
// hidden the transfers.
double UnhiddenSeconds(const RunConfig::Sync& sync, const Layout& layout,
                       const PausePlanInput& input) {
  const double work = static_cast<double>(layout.elements) *
                          (kEncodeSeconds + kDigestSeconds) / input.ranks +
                      FileSeconds(sync, layout.elements, input.ranks);
  const auto overlaps =
      static_cast<double>(sync.stagger ? layout.fragments.size() : 1);
  const double spare =
      overlaps * (sync.overlap + input.kept_overlap) * input.step_seconds -
      input.transfer_seconds;
  return std::clamp(work - spare, 0.0, work);
}

double EvaluationSeconds(const RunConfig& config, const Layout& layout,
                         const PausePlanInput& input) {
  const RunConfig::Eval& eval = config.eval;
  const auto evaluated = [&eval](uint64_t ids) {
    return eval.tokens == 0 ? ids : std::min(eval.tokens, ids);
  };
  uint64_t tokens = evaluated(eval.shard_ids);
  for (const auto& [name, set] : eval.sets) tokens += evaluated(set.ids);
  if (tokens == 0 || eval.every == 0) return 0;
  const double batches = static_cast<double>(tokens) / input.workers /
                         static_cast<double>(config.train.batch_tokens);
  // A forward pass takes a third of a step.
  return (batches * input.step_seconds / 3 +
          CrossingSeconds(layout.elements, input.ranks, input.ranks)) /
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
  // In a sharded island, each matrix travels to its rank and back. In fp32 it
  // has twice the bytes, and TF32 products run at half the rate.
  const double width = config.train.precision == Precision::kBf16 ? 1 : 2;
  plan.seconds = width * (std::max(largest, plan.flops / ranks) / kProductRate +
                          (ranks > 1 ? 2 * 2 * elements / kCollectiveRate : 0));
  return plan;
}

}  // namespace

PausePlan PausePlanOf(const RunConfig& config, const Layout& layout,
                      const PausePlanInput& input) {
  PausePlan plan;
  const bool in_python = config.model.named_tensors != nullptr;
  // Keeping the overlap's steps takes the same copies as a merge that slips.
  RunConfig::Sync sync = config.sync;
  if (input.kept_overlap > 0) sync.merge = MergeMode::kSlip;
  plan.sync_seconds = (in_python ? PythonSyncSeconds : LocalSyncSeconds)(
                          sync, layout, input.ranks) +
                      UnhiddenSeconds(config.sync, layout, input);
  const bool own_loop = config.model.HasOwnLoop();
  if (!own_loop) plan.optimizer = OptimizerPlanOf(config, layout, input.ranks);
  plan.network_seconds = input.network_seconds;
  plan.evaluation_seconds = EvaluationSeconds(config, layout, input);
  const double steps = input.step_seconds * config.sync.interval;
  const double interval = steps + plan.sync_seconds + plan.network_seconds +
                          plan.evaluation_seconds;
  // Each rank copies its share of the state, the global model and any residual.
  const double copies = ((own_loop ? 2.0 : 4.0) +
                         MakeRunSettings(config, layout).error_feedback) /
                        input.ranks;
  const double copying =
      4 * copies * static_cast<double>(layout.elements) / kPlainCopyRate;
  plan.checkpoint_seconds =
      interval * std::min(copying / kCheckpointPeriod, kLargestCheckpointShare);
  plan.share_in_steps = steps / (interval + plan.checkpoint_seconds);
  plan.share_kept =
      plan.share_in_steps * (1 - (1 - sync.mix) * sync.overlap / sync.interval);
  return plan;
}

std::optional<SitePlan> PlanPythonSite(const RunConfig& config,
                                       const PlanInput& input, RunPlan& plan) {
  if (!config.model.HasOwnLoop()) return std::nullopt;
  plan.pauses = PausePlanOf(
      config, ModelLayout(config.model, config.sync.fragments).value(),
      {input.workers, input.ranks, absl::ToDoubleSeconds(input.step),
       plan.wait_seconds / static_cast<double>(plan.rounds), plan.sync_seconds,
       plan.kept_overlap});
  SitePlan site = {input.ranks, plan.host_bytes,
                   plan.checkpoint_bytes / input.ranks};
  if (input.ranks > 1) {
    // The ranks also keep their frames of the update and of the change.
    site.bridge_bytes =
        kFixedBridgeBytes +
        (plan.host_bytes + plan.bytes_up + plan.bytes_down) / input.ranks;
    site.other_disk_bytes = 2 * plan.checkpoint_bytes / input.ranks;
  }
  site.first_disk_bytes =
      plan.scratch_bytes - (input.ranks - 1) * site.other_disk_bytes;
  return site;
}

std::string SitePlan::Text() const {
  if (ranks == 1) return "";
  return absl::StrFormat(
      "  %-12s each bridge %s, and %s more for a checkpoint (computed)\n"
      "  %-12s disk %s on rank 0, %s on each other rank\n",
      absl::StrFormat("%d ranks", ranks), FormatBytes(bridge_bytes),
      FormatBytes(checkpoint_bytes), "", FormatBytes(first_disk_bytes),
      FormatBytes(other_disk_bytes));
}

nlohmann::ordered_json SitePlan::Json() const {
  return {{"basis", "computed"},
          {"ranks", ranks},
          {"bridge_bytes", bridge_bytes},
          {"checkpoint_bytes", checkpoint_bytes},
          {"first_disk_bytes", first_disk_bytes},
          {"other_disk_bytes", other_disk_bytes}};
}

}  // namespace diloco
