// In a bf16 run, workers evaluate the model rounded to bf16, but up to release
// 0.6.0 a device without bf16 did not. Early in a fine-tune, the two losses
// differ by several percent. The journal does not say which kind it holds.
#ifndef COORDINATOR_CORE_PROBE_ROUNDING_H_
#define COORDINATOR_CORE_PROBE_ROUNDING_H_

#include <optional>
#include <string>

#include "coordinator/core/machine.h"

namespace diloco {

// Returns a warning with both losses if JudgeProbe would refuse the probe for a
// difference that this rounding can explain. It explains none between two
// workers that are known to round.
std::optional<std::string> ExplainByRounding(const State& state,
                                             const Soft& soft,
                                             const ProbeEvent& probe);

}  // namespace diloco

#endif  // COORDINATOR_CORE_PROBE_ROUNDING_H_
