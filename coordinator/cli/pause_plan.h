// Computes how long a worker on GPUs pauses in each sync interval, for
// `dilococtl plan`. The rates are assumed, and no GPU has confirmed them.
#ifndef COORDINATOR_CLI_PAUSE_PLAN_H_
#define COORDINATOR_CLI_PAUSE_PLAN_H_

#include <cstdint>

#include "common/tensor/layout.h"
#include "coordinator/config/config.h"

namespace diloco {

struct PausePlanInput {
  uint32_t workers = 1;
  int ranks = 1;
  double step_seconds = 1;
  double network_seconds = 0;   // What no overlap hides, in each interval.
  double transfer_seconds = 0;  // This includes what is hidden.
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
  double checkpoint_seconds = 0;  // At the default checkpoint.every.
  double share_in_steps = 0;
};

PausePlan PausePlanOf(const RunConfig& config, const Layout& layout,
                      const PausePlanInput& input);

}  // namespace diloco

#endif  // COORDINATOR_CLI_PAUSE_PLAN_H_
