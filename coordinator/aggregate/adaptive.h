// Implements FedOpt's adaptive outer optimisers (arXiv 2003.00295). Each keeps
// two moments, m and v. With the merged pseudo-gradient g and
// b1 = outer.momentum, both compute:
//   m = b1 m + (1 - b1) g
//
// adam follows torch.optim.Adam. At step t it computes:
//   v = b2 v + (1 - b2) g^2
//   change = -lr (m / (1 - b1^t)) / (sqrt(v / (1 - b2^t)) + eps)
//
// yogi follows the paper's algorithm 2, and starts from v = eps^2:
//   v = v - (1 - b2) g^2 sign(v - g^2)
//   change = -lr m / (sqrt(v) + eps)
#ifndef COORDINATOR_AGGREGATE_ADAPTIVE_H_
#define COORDINATOR_AGGREGATE_ADAPTIVE_H_

#include "coordinator/aggregate/outer_rules.h"

namespace diloco {

// The defaults are the paper's.
inline constexpr RuleParam kAdaptiveParams[] = {
    {"outer.beta2", 0.99, 0, 0.999999,
     "Decay rate of an adaptive outer optimiser's second moment."},
    {"outer.eps", 1e-3, 1e-12, 10,
     "What an adaptive outer optimiser adds to the root of its second "
     "moment."}};
inline constexpr double kAdaptiveLr = 0.01;

void AdamStep(const StepSpec& spec, const OuterTile& tile);
void YogiStep(const StepSpec& spec, const OuterTile& tile);

}  // namespace diloco

#endif  // COORDINATOR_AGGREGATE_ADAPTIVE_H_
