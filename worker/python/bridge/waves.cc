#include "worker/python/bridge/waves.h"

#include <algorithm>
#include <functional>
#include <numeric>

namespace diloco {

std::vector<Wave> PlanWaves(absl::Span<const MatrixJob> jobs, int ranks) {
  std::vector<size_t> sorted(jobs.size());
  std::iota(sorted.begin(), sorted.end(), 0);
  std::ranges::stable_sort(sorted, std::greater(),
                           [&](size_t matrix) { return jobs[matrix].cost; });
  double mean = 0;
  for (const MatrixJob& job : jobs) mean += job.cost / ranks;
  std::vector<double> loads(ranks);
  std::vector<int> roots(jobs.size(), -1);
  for (const size_t matrix : sorted) {
    const auto [cost, home] = jobs[matrix];
    if (loads[home] > 0 && loads[home] + cost > mean) continue;
    roots[matrix] = home;
    loads[home] += cost;
  }
  std::vector<Wave> waves;
  std::vector<size_t> counts(ranks);
  for (const size_t matrix : sorted) {
    int& root = roots[matrix];
    if (root < 0) {
      root = static_cast<int>(std::ranges::min_element(loads) - loads.begin());
      loads[root] += jobs[matrix].cost;
    }
    if (counts[root] == waves.size()) waves.emplace_back();
    waves[counts[root]++].emplace_back(matrix, root);
  }
  return waves;
}

}  // namespace diloco
