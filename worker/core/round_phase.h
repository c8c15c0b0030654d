// The phase of a round whose parts are synchronised together. The phase is
// derived from all parts and never stored, so a checkpoint has no copy of it.
#ifndef WORKER_CORE_ROUND_PHASE_H_
#define WORKER_CORE_ROUND_PHASE_H_

#include "worker/core/session_machine.h"

namespace diloco {

enum class RoundPhase {
  kTraining,     // The worker takes H inner steps from the global model.
  kSubmitting,   // The worker sends its pseudo-gradient, and takes no step.
  kOverlapping,  // The next round's first steps hide the communication.
  kMerging,      // The worker awaits the outer step, and applies its result.
};
RoundPhase PhaseOf(const LocalState& local, const ViewInput& view);

// Returns whether training may end. After a fault, only some parts may hold
// steps, and the coordinator accepts no part without one.
bool AllPartsHaveSteps(const LocalState& local, const ViewInput& view);

}  // namespace diloco

#endif  // WORKER_CORE_ROUND_PHASE_H_
