#include "worker/train/matrix_exchange.h"

#include <algorithm>
#include <numeric>
#include <vector>

#include "worker/train/collectives.h"

namespace diloco {

void TransformMatrices(const RankOptions& rank,
                       absl::Span<const int64_t> elements,
                       const MatrixWork& work) {
  std::vector<size_t> sorted(elements.size());
  std::iota(sorted.begin(), sorted.end(), 0);
  std::ranges::stable_sort(sorted, std::greater(),
                           [&](size_t matrix) { return elements[matrix]; });
  std::vector<int> roots(rank.ranks);
  std::iota(roots.begin(), roots.end(), 0);
  std::vector<int64_t> loads(roots.size());
  // Each rank takes one matrix of a wave. The least loaded takes the largest.
  for (size_t done = 0; done < sorted.size(); done += roots.size()) {
    const auto wave = absl::MakeConstSpan(sorted).subspan(done, roots.size());
    std::ranges::stable_sort(roots, {}, [&](int root) { return loads[root]; });
    at::Tensor own;
    size_t own_matrix = 0;
    for (size_t i = 0; i < wave.size(); ++i) {
      const at::Tensor whole = work.collect(wave[i], roots[i]);
      loads[roots[i]] += elements[wave[i]];
      if (roots[i] != rank.rank) continue;
      own = whole;
      own_matrix = wave[i];
    }
    if (own.defined())
      own = work.transform(own_matrix, own).contiguous().view(-1);
    for (size_t i = 0; i < wave.size(); ++i) {
      const at::Tensor result =
          roots[i] == rank.rank
              ? own
              : at::empty({elements[wave[i]]}, work.result_options);
      if (rank.ranks > 1) rank.group->Broadcast(result, roots[i])();
      work.deliver(wave[i], result);
    }
  }
}

}  // namespace diloco
