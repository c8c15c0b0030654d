// Implements SparseLoCo's aggregation, in which each value is the weighted mean
// over the workers that sent it. A zero counts as not sent. The result has the
// same bits on every CPU.
#ifndef COORDINATOR_AGGREGATE_SENDER_MEAN_H_
#define COORDINATOR_AGGREGATE_SENDER_MEAN_H_

#include "absl/types/span.h"
#include "coordinator/aggregate/fold_kernel.h"
#include "coordinator/core/step_spec.h"

namespace diloco {

// Each input has as many values as `mean`. Their factors are not used.
void SenderMean(absl::Span<const FoldInput> inputs, const StepSpec& step,
                absl::Span<float> mean);

}  // namespace diloco

#endif  // COORDINATOR_AGGREGATE_SENDER_MEAN_H_
