// A rank's buffers: the working copy of all weights, their gradients, and the
// master weights and moments that it owns. Without sharding it owns all.
// Methods are collective as in rank_replica.h, and throw.
#ifndef WORKER_TRAIN_MODEL_STATE_H_
#define WORKER_TRAIN_MODEL_STATE_H_

#include <array>
#include <optional>
#include <utility>
#include <vector>

#include "common/model/inner_optimizers.h"
#include "worker/train/backend.h"
#include "worker/train/partition.h"
#include "worker/train/weights.h"

namespace diloco {

// What moves through the group, or to a device, at a time.
inline constexpr int64_t kTransferElements = 1 << 22;

// A rank's part of a bucket, in flat fp32 buffers.
struct OptimizerSlice {
  std::array<at::Tensor, 3> state;  // Master weights, exp_avg and exp_avg_sq.
  at::Tensor grads;
  int64_t decayed = 0;  // The number of leading elements with weight decay.
  // exp_avg_sq leaves out this range, and is shorter by as much.
  int64_t gap_first = 0, gap_end = 0;

  // Returns what a buffer holds of a range, with each part's offset in it.
  std::vector<std::pair<int64_t, at::Tensor>> Parts(size_t buffer,
                                                    int64_t first,
                                                    int64_t count) const;
};

// Second moments that are replaced by their mean before each step.
struct CoupledMoments {
  std::vector<at::Tensor> parts;  // This rank's views of exp_avg_sq.
  int64_t elements = 0;           // In the parts of all ranks.
};

// A hidden matrix, and the consecutive elements of it that a rank owns.
struct OwnedMatrix {
  int64_t rows = 0, columns = 0;
  int64_t first = 0;
  at::Tensor values, grads;  // Undefined if the rank owns no element.
};

class ModelState {
 public:
  struct Bucket {
    at::Tensor working, gradients;  // Whole.
    OptimizerSlice owned;
    bool stale = false;  // The working copy lags the master weights.
  };

  // Everything starts at zero.
  ModelState(const Backend& backend, const ModelConfig& model,
             const Layout& layout, const InnerOptimizer& optimizer,
             const RankOptions& rank);

  const Partition& partition() const { return partition_; }
  const std::vector<Bucket>& buckets() const { return buckets_; }
  std::vector<OptimizerSlice> OwnedSlices() const;
  std::vector<OwnedMatrix> OwnedMatrices(const Layout& layout) const;
  // The second moments of the output head, which is the embedding if tied.
  CoupledMoments HeadMoments(const Layout& layout) const;

  // The weights under training. Ends the use of WeightsAt's result.
  const ModelWeights& Weights();
  // Other weights, in a buffer that is free between steps. They are rounded to
  // the run's `precision` on every device, so that unlike workers measure the
  // same loss. Early in a fine-tune, rounding erases much of the progress.
  ModelWeights WeightsAt(const float* theta, uint64_t revision,
                         Precision precision);
  // Rebuilds the working copy from the master weights of all ranks.
  void Publish();

  // Each rank passes the host memory of its own part of the range.
  void Read(size_t buffer, const Division& range, float* out);
  void Write(size_t buffer, const Division& range, const float* values);
  // Changes the master weights. Weights() then updates the working copy.
  void Blend(const Division& range, float keep, const float* addend);
  void ReadFlattened(absl::Span<const HiddenMatrix> matrices);
  // Local. Leaves alone what this rank does not own. Second moments that the
  // optimiser does not keep read as zeros.
  void ReadOwned(size_t buffer, int64_t first, const at::Tensor& out) const;
  // Involves no other rank, and has the contract of Parameters::InPlace.
  std::vector<absl::Span<float>> InPlace(int64_t first, int64_t count);

 private:
  void PublishStale();
  // Returns anchor minus weights, which is valid on rank `root` only.
  at::Tensor UpdateOn(int root, const HiddenMatrix& matrix) const;
  // Calls visit(first, piece) on every rank for bounded pieces of all ranks'
  // values.
  void Distribute(const Division& range, const float* values,
                  const std::function<void(int64_t, const at::Tensor&)>& visit);
  void Place(int64_t first, const at::Tensor& piece,
             const at::Tensor& flat) const;

  const ModelConfig model_;
  const RankOptions rank_;
  const int shards_, shard_;
  const Partition partition_;
  const std::vector<FragmentSpec> fragments_;  // The run's fragments.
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
