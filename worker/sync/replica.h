// Defines the seam between training and synchronisation. This header uses no
// LibTorch.
#ifndef WORKER_SYNC_REPLICA_H_
#define WORKER_SYNC_REPLICA_H_

#include <cstdint>
#include <memory>
#include <string>
#include <vector>

#include "absl/functional/function_ref.h"
#include "absl/status/statusor.h"
#include "absl/types/span.h"
#include "common/tensor/layout.h"
#include "worker/sync/batch.h"
#include "worker/sync/division.h"

namespace diloco {

// Describes a matrix whose update is to be flattened, and where this rank's
// part of its values is on the host.
struct HiddenMatrix {
  int64_t first = 0;  // In the Layout.
  int64_t rows = 0;
  int64_t columns = 0;
  const float* anchor = nullptr;
  float* update = nullptr;
  // Other ranks hold this many values before and after that part.
  int64_t before = 0;
  int64_t after = 0;

  int64_t elements() const { return rows * columns; }
  int64_t held() const { return elements() - before - after; }
};

// Provides all that synchronisation needs of a model: ranges of its fp32 master
// parameters, in the order of the Layout.
class Parameters {
 public:
  virtual ~Parameters() = default;
  virtual absl::Status ReadParameters(int64_t first, absl::Span<float> out) = 0;
  virtual absl::Status WriteParameters(int64_t first,
                                       absl::Span<const float> values) = 0;
  // ReadParts and WriteParts read and write a range that is divided among an
  // island's ranks. All ranks call them together, each with the memory of its
  // own part. Blend and ReadFlattened are called in the same way.
  virtual absl::Status ReadParts(const Division& range, absl::Span<float> own) {
    return ReadParameters(range.own().first, own);
  }
  virtual absl::Status WriteParts(const Division& range,
                                  absl::Span<const float> own) {
    return WriteParameters(range.own().first, own);
  }
  // Sets a range to keep * parameters + addend, and rounds both operations to
  // fp32. By default it reads the range, computes on the host and writes back.
  virtual absl::Status Blend(const Division& range, float keep,
                             absl::Span<const float> addend);
  // Returns the memory of a range, as consecutive parts, if writing to it from
  // any thread equals WriteParameters. Otherwise, as on a GPU, it returns none.
  virtual std::vector<absl::Span<float>> InPlace(int64_t /*first*/,
                                                 int64_t /*count*/) {
    return {};
  }
  // Parameters without fp32 masters start from a rounded anchor. That error is
  // no training: this removes it from `delta`, which is anchor minus local.
  // Unlike the other methods, it is called from any thread.
  virtual void DiscountRounding(int64_t /*first*/,
                                absl::Span<const float> /*anchor*/,
                                absl::Span<float> /*delta*/) {}

  // Returns whether `sync.flatten` applies to a tensor.
  virtual bool IsHiddenMatrix(const TensorSpec& tensor) const {
    return tensor.decl.tensor_class == TensorClass::kMatrix;
  }
  // Sets the update of each matrix to anchor minus parameters, with equal
  // singular values. worker/train/flatten.h has the formula.
  virtual absl::Status ReadFlattened(
      absl::Span<const HiddenMatrix> matrices) = 0;

  // Speeds up transfers to and from `memory` for as long as the result lives.
  virtual std::shared_ptr<void> Pin(absl::Span<float> /*memory*/) {
    return nullptr;
  }
};

// Holds one copy of the model with its optimiser. A Replica is used from one
// thread, always the same one.
class Replica : public Parameters {
 public:
  // Makes one optimiser step over the whole batch, in exactly token-weighted
  // micro-batches and with gradients clipped by their global norm. Skips a
  // batch in which nothing counts. Returns INVALID_ARGUMENT for a bad shape or
  // an id outside the vocabulary.
  virtual absl::StatusOr<StepResult> Step(const Batch& batch, double lr) = 0;
  // Returns the loss of the local parameters, without a gradient.
  virtual absl::StatusOr<LossSum> Evaluate(const Batch& batch) = 0;
  // Returns the loss of other parameters, and does not affect training. `theta`
  // is as Anchors::values. Calls with the same `revision` pass the same values.
  virtual absl::StatusOr<LossSum> EvaluateAt(absl::Span<const float> theta,
                                             uint64_t revision,
                                             const Batch& batch) = 0;
  // Runs `work`, which calls EvaluateAt with the anchors and nothing else. A
  // replica that cannot hold two models loads the anchors once for all calls.
  virtual absl::Status WhileEvaluating(absl::FunctionRef<absl::Status()> work) {
    return work();
  }

  // The optimiser's state is a step count, and buffers as long as the
  // parameters. `buffer` is an index into their names.
  virtual std::vector<std::string> optimizer_buffers() const = 0;
  virtual absl::Status ReadOptimizer(size_t buffer, int64_t first,
                                     absl::Span<float> out) = 0;
  virtual absl::Status WriteOptimizer(size_t buffer, int64_t first,
                                      absl::Span<const float> values) = 0;
  virtual uint64_t optimizer_steps() const = 0;
  virtual void set_optimizer_steps(uint64_t steps) = 0;
};

}  // namespace diloco

#endif  // WORKER_SYNC_REPLICA_H_
