// Implements schedule.h.
#include "worker/core/schedule.h"

#include <algorithm>

namespace diloco {

double ProgressAtStep(double progress, double progress_step, uint64_t step) {
  return progress + static_cast<double>(step + 1) * progress_step;
}

double FollowProgress(std::optional<double> reached, double target, double step,
                      uint32_t steps) {
  if (!reached.has_value()) return target;
  const double behind = target - *reached;
  if (behind <= 2 * step || behind > steps * step) {
    return std::max(*reached, target);
  }
  return *reached + 2 * step;
}

double JoinRamp(uint64_t steps_since_start, uint32_t ramp_steps) {
  if (steps_since_start + 1 >= ramp_steps) return 1.0;
  return static_cast<double>(steps_since_start + 1) /
         static_cast<double>(ramp_steps);
}

}  // namespace diloco
