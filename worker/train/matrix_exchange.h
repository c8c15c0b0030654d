// Divides work that needs whole matrices among the ranks of an island, so that
// each matrix is transformed once. Flattening and Muon both use it.
#ifndef WORKER_TRAIN_MATRIX_EXCHANGE_H_
#define WORKER_TRAIN_MATRIX_EXCHANGE_H_

#include <cstdint>
#include <functional>

#include "absl/types/span.h"
#include "worker/train/rank_replica.h"
#include "worker/train/torch_headers.h"

namespace diloco {

// Matrices are given by their index, and pass as flat tensors.
struct MatrixWork {
  // Every rank calls `collect`. The result must be the whole matrix on rank
  // `root`, and is ignored elsewhere.
  std::function<at::Tensor(size_t matrix, int root)> collect;
  // One rank calls `transform`. The result has `result_options`, and any
  // strides.
  std::function<at::Tensor(size_t matrix, const at::Tensor& whole)> transform;
  // Every rank calls `deliver` with the whole result.
  std::function<void(size_t matrix, const at::Tensor& result)> deliver;
  at::TensorOptions result_options;
};

// All ranks call this function together. `elements` has the size of each
// matrix. A rank holds its own matrix and one other at a time, and the host
// never waits for a GPU.
void TransformMatrices(const RankOptions& rank,
                       absl::Span<const int64_t> elements,
                       const MatrixWork& work);

}  // namespace diloco

#endif  // WORKER_TRAIN_MATRIX_EXCHANGE_H_
