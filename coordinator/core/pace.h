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

// Holds a worker's measured times, all in seconds.
struct Pace {
  double step = 0;  // It is 0 until the worker has been measured.
  double upload = 0;
  double download = 0;    // The download of the round's base version.
  double evaluation = 0;  // The evaluation that precedes the steps.

  bool measured() const { return step > 0; }
  double BesideSteps() const { return download + evaluation + upload; }
  double Finish(uint32_t steps) const { return steps * step + BesideSteps(); }
};

Pace PaceOf(const Soft& soft, const std::string& worker);
// Returns the part of the pace that delays the worker's next update. If merges
// may slip (policy.exact is false), the worker trains during its transfers, so
// only the step time counts.
Pace TrainingPaceOf(const Policy& policy, const Soft& soft,
                    const std::string& worker);

// These return how many steps a worker completes in the given time, up to
// `most`. The pace must be measured. StepsThatFit rounds down. StepsUntil
// rounds to the nearest step and returns at least 1.
uint32_t StepsThatFit(double seconds, const Pace& pace, uint32_t most);
uint32_t StepsUntil(double finish, const Pace& pace, uint32_t most);

// Returns whether a worker that would miss the round gets a shorter lease,
// although sync.steps is `equal`. That is so if rounds do not wait for the
// slowest worker and late work is carried over to a later round.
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
