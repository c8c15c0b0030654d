// Sizes the outer step of a round that lacks some of its workers. Their work
// arrives in later rounds, so a whole step for each round would move the model
// further than the same tokens do when all arrive together.
#ifndef COORDINATOR_CORE_STEP_SHARE_H_
#define COORDINATOR_CORE_STEP_SHARE_H_

#include <vector>

#include "coordinator/core/machine.h"

namespace diloco {

// Returns the members' share of the steps that all leased workers take in an
// interval. It is exactly 1 if no active worker is missing: one that has left,
// is lost or stuck, or whose update was rejected does not count.
double StepShare(const State& state, const Soft& soft, const OpenRound& open,
                 const std::vector<RoundMember>& members);

}  // namespace diloco

#endif  // COORDINATOR_CORE_STEP_SHARE_H_
