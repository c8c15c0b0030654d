// Divides the flattening of a fragment's matrices among the ranks of a site.
#ifndef WORKER_PYTHON_BRIDGE_WAVES_H_
#define WORKER_PYTHON_BRIDGE_WAVES_H_

#include <cstddef>
#include <utility>
#include <vector>

#include "absl/types/span.h"

namespace diloco {

struct MatrixJob {
  double cost = 0;
  int home = 0;  // The rank that holds the largest part of the matrix's update.
};

// Lists matrices by their index, each with the rank that flattens it. No rank
// occurs twice, so the ranks work side by side on one matrix each.
using Wave = std::vector<std::pair<size_t, int>>;

// Leaves each matrix at home while that rank has no more than the mean load, so
// that few values travel. The other matrices go to the least loaded ranks.
std::vector<Wave> PlanWaves(absl::Span<const MatrixJob> jobs, int ranks);

}  // namespace diloco

#endif  // WORKER_PYTHON_BRIDGE_WAVES_H_
