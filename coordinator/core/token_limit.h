// Limits what an update may claim. The worker counts its own steps and tokens,
// and the limit only bounds the harm of a wrong count. The limit is therefore
// loose, unlike Lease::tokens, which is the schedule's forecast.
#ifndef COORDINATOR_CORE_TOKEN_LIMIT_H_
#define COORDINATOR_CORE_TOKEN_LIMIT_H_

#include "coordinator/core/round_rules.h"

namespace diloco {

// Adds the fragment's open round, which is closing, to each worker's account.
void AccountForRound(const State& state, FragmentState& fragment);

uint64_t TokenLimit(const RoundContext& round, const Lease& lease,
                    const UpdateValue& update);

}  // namespace diloco

#endif  // COORDINATOR_CORE_TOKEN_LIMIT_H_
