// Reports text that a run has long been training without, and text that it is
// training on again.
#ifndef COORDINATOR_RUNTIME_DATA_FINDINGS_H_
#define COORDINATOR_RUNTIME_DATA_FINDINGS_H_

#include <vector>

#include "coordinator/core/machine.h"
#include "coordinator/runtime/health.h"

namespace diloco {

// The cost of DataFindings grows with the workers and their files, so call it
// once a round.
std::vector<HealthFinding> DataFindings(const Policy& policy,
                                        const State& state);

HealthFinding RepeatingData(const std::string& worker,
                            const std::string& cause);

}  // namespace diloco

#endif  // COORDINATOR_RUNTIME_DATA_FINDINGS_H_
