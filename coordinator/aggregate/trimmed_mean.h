// Computes the trimmed mean, value by value. Of n updates, the floor(trim * n)
// smallest and as many largest values are dropped, as in scipy.stats.trim_mean,
// and the rest are averaged by their weights. Equal values share the cut
// equally, so no worker is preferred.
#ifndef COORDINATOR_AGGREGATE_TRIMMED_MEAN_H_
#define COORDINATOR_AGGREGATE_TRIMMED_MEAN_H_

#include "absl/types/span.h"
#include "coordinator/aggregate/fold_kernel.h"
#include "coordinator/aggregate/rule_param.h"

namespace diloco {

inline constexpr RuleParam kTrimParams[] = {
    {"sync.trim", 0.25, 0, 0.499999,
     "For `trimmed_mean`: the share of a round's updates that is dropped at "
     "each "
     "end, rounded down. Near 0.5 it gives the median. A round with too few "
     "updates to drop one takes the mean."}};

void TrimmedMean(absl::Span<const FoldInput> inputs, const StepSpec& step,
                 absl::Span<float> out);

}  // namespace diloco

#endif  // COORDINATOR_AGGREGATE_TRIMMED_MEAN_H_
