// Sums the gradients of one step over the ranks, bucket by bucket, while the
// backward pass runs. Sharded gradients are reduced in every pass, and others
// only in the last.
#ifndef WORKER_TRAIN_GRADIENT_REDUCER_H_
#define WORKER_TRAIN_GRADIENT_REDUCER_H_

#include <deque>

#include "worker/train/collectives.h"
#include "worker/train/model_state.h"

namespace diloco {

class GradientReducer {
 public:
  // Zeroes the gradients. Every rank makes the same number of passes.
  GradientReducer(const ModelState& state, const RankOptions& rank,
                  int64_t passes);

  // The backward pass has completed the next bucket.
  void BucketDone();
  // Reduces the remaining buckets. So a rank that had no sequences, or ran out
  // of memory, stays in step with the others.
  void PassDone();

  // This rank's term of the squared gradient norm: one fp64 value on the
  // device.
  at::Tensor SumSquares(const Ops& ops) const;

 private:
  void FinishOldest();

  const std::vector<ModelState::Bucket>& buckets_;
  const RankOptions rank_;
  int64_t passes_left_;
  size_t next_ = 0;
  // The running reductions of the buckets before next_.
  std::deque<Collectives::Wait> running_;
};

}  // namespace diloco

#endif  // WORKER_TRAIN_GRADIENT_REDUCER_H_
