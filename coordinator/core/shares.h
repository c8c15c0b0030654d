// Divides a round's steps among workers of unequal speed.
#ifndef COORDINATOR_CORE_SHARES_H_
#define COORDINATOR_CORE_SHARES_H_

#include <cstdint>
#include <map>
#include <string>
#include <vector>

#include "coordinator/core/pace.h"

namespace diloco {

class Shares {
 public:
  // The fastest of `workers` takes `steps` steps.
  Shares(const RoundContext& round, const std::vector<std::string>& workers,
         uint32_t steps);

  // Returns 0 if the round is faster without the worker, which happens only
  // under RoundRules::keeps_pace, and never to all workers.
  uint32_t Of(const std::string& worker) const;

 private:
  const uint32_t steps_;
  // Steps by worker. A worker without an entry takes `steps_`.
  std::map<std::string, uint32_t> fitted_;
};

// Returns by what factor `by_speed` would raise the steps a second of workers
// that block and take equal steps. All paces must be measured.
double GainOfStepsBySpeed(const std::map<std::string, Pace>& paces,
                          uint32_t steps);

}  // namespace diloco

#endif  // COORDINATOR_CORE_SHARES_H_
