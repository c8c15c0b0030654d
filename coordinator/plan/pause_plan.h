// Computes how long a worker on GPUs pauses in each sync interval, for
// `dilococtl plan`. The rates are assumed, and no GPU has confirmed them.
#ifndef COORDINATOR_PLAN_PAUSE_PLAN_H_
#define COORDINATOR_PLAN_PAUSE_PLAN_H_

#include <cstdint>
#include <optional>
#include <string>

#include "common/tensor/layout.h"
#include "coordinator/config/config.h"
#include "nlohmann/json_fwd.hpp"

namespace diloco {

struct PausePlanInput {
  uint32_t workers = 1;
  int ranks = 1;
  double step_seconds = 1;
  double network_seconds = 0;   // What no overlap hides, in each interval.
  double transfer_seconds = 0;  // The transfer time, hidden or not.
  uint32_t kept_overlap = 0;    // The steps that leases would overlap.
};

// The inner optimiser's matrix products in one step. They are part of the step.
struct OptimizerPlan {
  double flops = 0;
  double seconds = 0;
};

// The other times are those of one interval, in which every fragment syncs
// once.
struct PausePlan {
  OptimizerPlan optimizer;
  double sync_seconds = 0;  // The worker's own work, without the network.
  double network_seconds = 0;
  double evaluation_seconds = 0;
  // The pause for checkpoints, at the default checkpoint.every.
  double checkpoint_seconds = 0;
  double share_in_steps = 0;
  // `share_in_steps` without the steps that a merge overwrites.
  double share_kept = 0;
};

// A Python site is taken to shard its model over all ranks, as FSDP2 does.
PausePlan PausePlanOf(const RunConfig& config, const Layout& layout,
                      const PausePlanInput& input);

struct PlanInput;
struct RunPlan;

// Describes what the bridges of a Python site need, in bytes.
struct SitePlan {
  int ranks = 1;
  uint64_t bridge_bytes = 0;  // The memory of each bridge.
  // Each bridge's extra memory for a checkpoint.
  uint64_t checkpoint_bytes = 0;
  uint64_t first_disk_bytes = 0;  // Rank 0 also keeps the encoded files.
  uint64_t other_disk_bytes = 0;

  std::string Text() const;
  nlohmann::ordered_json Json() const;
};

// Returns nothing for a run of the built-in trainer. Otherwise it also sets the
// pauses in `plan`, which PlanOf must have made from the same arguments.
std::optional<SitePlan> PlanPythonSite(const RunConfig& config,
                                       const PlanInput& input, RunPlan& plan);

}  // namespace diloco

#endif  // COORDINATOR_PLAN_PAUSE_PLAN_H_
