// Predicts how long a worker needs for its steps, and divides a round's steps
// among workers of unequal speed. All functions are pure.
#ifndef COORDINATOR_CORE_PACE_H_
#define COORDINATOR_CORE_PACE_H_

#include <cstdint>
#include <map>
#include <string>
#include <vector>

#include "coordinator/core/machine.h"

namespace diloco {

// All times are in seconds.
struct Pace {
  double step = 0;  // It is 0 until the worker has been measured.
  double upload = 0;
  double download = 0;    // Of the version that the round begins with.
  double evaluation = 0;  // Of slices that come before the steps.

  bool measured() const { return step > 0; }
  double BesideSteps() const { return download + evaluation + upload; }
  double Finish(uint32_t steps) const { return steps * step + BesideSteps(); }
};

Pace PaceOf(const Soft& soft, const std::string& worker);
// Returns the part of the pace that delays the worker's next update. Where
// merges slip, it trains during its transfers, so only its steps do.
Pace TrainingPaceOf(const Policy& policy, const Soft& soft,
                    const std::string& worker);

// These return at most `most`, and need a measured pace. The first rounds down.
// The second rounds to the nearest step and returns at least 1.
uint32_t StepsThatFit(double seconds, const Pace& pace, uint32_t most);
uint32_t StepsUntil(double finish, const Pace& pace, uint32_t most);

// Returns whether a worker that would miss the round gets a shorter lease,
// although sync.steps is `equal`. That holds where rounds do not wait for the
// slowest worker, and where it would otherwise carry its work through them.
bool FitsLeases(const Policy& policy);

// Decides how many of a round's `steps` each worker takes.
class Shares {
 public:
  Shares(const Policy& policy, const Soft& soft,
         const std::vector<std::string>& workers, uint32_t steps);

  uint32_t Of(const std::string& worker) const;

 private:
  const uint32_t steps_;
  std::map<std::string, uint32_t> fitted_;  // All others take `steps_`.
};

}  // namespace diloco

#endif  // COORDINATOR_CORE_PACE_H_
