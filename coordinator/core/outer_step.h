// Chooses the outer rate and momentum of a closing round. The journal records
// both, so a replay does not depend on these rules.
#ifndef COORDINATOR_CORE_OUTER_STEP_H_
#define COORDINATOR_CORE_OUTER_STEP_H_

#include "coordinator/core/round_rules.h"

namespace diloco {

// Sets `closed.step` and `closed.momentum_length` for the members of `closed`.
// The caller still has to set StepSpec::share. The result depends only on the
// policy and the durable state, so a restart cannot change it.
void ChooseOuterStep(const RoundContext& round, RoundClosed& closed);

}  // namespace diloco

#endif  // COORDINATOR_CORE_OUTER_STEP_H_
