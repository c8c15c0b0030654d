// Combines the slices of an evaluation into its losses.
#ifndef COORDINATOR_CORE_EVAL_RESULT_H_
#define COORDINATOR_CORE_EVAL_RESULT_H_

#include <optional>

#include "coordinator/core/state.h"

namespace diloco {

// Returns nothing while a slice has not been reported.
std::optional<EvalResult> ResultOf(const EvalState& eval);

}  // namespace diloco

#endif  // COORDINATOR_CORE_EVAL_RESULT_H_
