// A rank's buffers: the working copy of all weights, their gradients, and the
// master weights and moments that it owns. Without sharding it owns all.
// Methods are collective as in rank_replica.h, and throw.
#ifndef WORKER_TRAIN_MODEL_STATE_H_
#define WORKER_TRAIN_MODEL_STATE_H_

#include <optional>
#include <vector>

#include "worker/train/adamw.h"
#include "worker/train/backend.h"
#include "worker/train/partition.h"
#include "worker/train/weights.h"

namespace diloco {

class ModelState {
 public:
  struct Bucket {
    at::Tensor working, gradients;  // Whole.
    OptimizerSlice owned;
    bool stale = false;  // The working copy lags the master weights.
  };

  // Everything starts at zero.
  ModelState(const Backend& backend, const ModelConfig& model,
             const Layout& layout, const RankOptions& rank);

  const Partition& partition() const { return partition_; }
  const std::vector<Bucket>& buckets() const { return buckets_; }
  std::vector<OptimizerSlice> OwnedSlices() const;
  // The second moments of the output head, which is the embedding if tied.
  CoupledMoments HeadMoments(const Layout& layout) const;

  // The weights under training. Ends the use of WeightsAt's result.
  const ModelWeights& Weights();
  // Other weights, in a buffer that is free between steps.
  ModelWeights WeightsAt(const float* theta, uint64_t revision);
  // Rebuilds the working copy from the master weights of all ranks.
  void Publish();

  void Read(size_t buffer, int64_t first, int64_t count, float* out);
  void Write(size_t buffer, int64_t first, int64_t count, const float* values);
  // Changes the master weights. Weights() then updates the working copy.
  void Blend(int64_t first, int64_t count, float keep, const float* addend);
  void ReadFlattened(absl::Span<const HiddenMatrix> matrices);
  // Local. Leaves alone what this rank does not own.
  void ReadOwned(size_t buffer, int64_t first, const at::Tensor& out) const;
  // This is local, and has the contract of Parameters::InPlace.
  std::vector<absl::Span<float>> InPlace(int64_t first, int64_t count);

 private:
  void PublishStale();
  // Returns anchor minus weights, which is valid on rank `root` only.
  at::Tensor UpdateOn(int root, const HiddenMatrix& matrix) const;
  // Calls visit(offset, piece) on every rank for bounded pieces of rank 0's
  // values.
  void Distribute(const float* values, int64_t count,
                  const std::function<void(int64_t, const at::Tensor&)>& visit);
  void Place(int64_t first, const at::Tensor& piece,
             const at::Tensor& flat) const;

  const ModelConfig model_;
  const RankOptions rank_;
  const int shards_, shard_;
  const Partition partition_;
  const at::TensorOptions fp32_;
  // Otherwise the master weights are views of the working copy.
  const bool separate_masters_;
  at::Tensor working_, gradients_;
  std::vector<Bucket> buckets_;
  ModelWeights weights_;
  std::optional<uint64_t> loaded_revision_;
};

}  // namespace diloco

#endif  // WORKER_TRAIN_MODEL_STATE_H_
