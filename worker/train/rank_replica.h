// Defines one rank's part of a replica. A single process is an island of one
// rank. All ranks make the same calls in the same order, unless a method is
// said to be local. This header does not include LibTorch.
#ifndef WORKER_TRAIN_RANK_REPLICA_H_
#define WORKER_TRAIN_RANK_REPLICA_H_

#include <cstdint>
#include <memory>
#include <optional>
#include <utility>
#include <vector>

#include "common/model/sharding.h"
#include "worker/sync/replica.h"
#include "worker/sync/trainer.h"

namespace diloco {

class Collectives;

struct RankOptions {
  int rank = 0;
  int ranks = 1;
  int local_ranks = 1;  // The ranks that share this host's memory.
  Sharding sharding = Sharding::kNone;
  Collectives* group = nullptr;  // Not owned; null for a single process.
};

// The counts of the whole batch, over all ranks.
struct BatchTotals {
  uint64_t tokens = 0;  // Predictions that count.
  int64_t windows = 0;
};

class RankReplica {
 public:
  virtual ~RankReplica() = default;

  // Checks a whole batch, and is local.
  virtual absl::StatusOr<BatchTotals> Measure(const Batch& batch) const = 0;

  // `part` has at most windows / ranks sequences, rounded up, and may have
  // none. `number` counts optimiser steps from 1. Results cover all ranks.
  virtual absl::StatusOr<StepResult> Step(const Batch& part, BatchTotals totals,
                                          uint64_t number, double lr) = 0;
  // Works like Replica::EvaluateAt with a revision, and otherwise like
  // Replica::Evaluate. Each rank passes its own share of `theta`.
  virtual absl::StatusOr<LossSum> Evaluate(const Batch& part,
                                           BatchTotals totals,
                                           std::optional<uint64_t> revision,
                                           const float* theta) = 0;

  // Read and Write use rank 0's memory. The other ranks pass null.
  virtual absl::Status Read(size_t buffer, int64_t first, int64_t count,
                            float* out) = 0;
  virtual absl::Status Write(size_t buffer, int64_t first, int64_t count,
                             const float* values) = 0;
  // Writes each rank's part of any buffer from that rank's memory.
  virtual absl::Status WriteState(size_t buffer, const Division& range,
                                  const float* own) = 0;
  // The next three methods work as in Parameters. Each matrix is flattened by
  // one of the ranks.
  virtual absl::Status ReadParts(const Division& range, float* own) = 0;
  virtual absl::Status Blend(const Division& range, float keep,
                             const float* addend) = 0;
  virtual absl::Status ReadFlattened(
      absl::Span<const HiddenMatrix> matrices) = 0;

  // InPlace and Pin involve no other rank, and work as in Parameters.
  virtual std::vector<absl::Span<float>> InPlace(int64_t /*first*/,
                                                 int64_t /*count*/) {
    return {};
  }
  virtual std::shared_ptr<void> Pin(absl::Span<float> memory) = 0;

  // Share returns the ranges (first, count) that this rank saves, and ReadShare
  // their values. Neither involves another rank. The ranks' ranges cover the
  // layout once.
  virtual std::vector<std::pair<int64_t, int64_t>> Share() const = 0;
  virtual absl::Status ReadShare(size_t buffer, int64_t first,
                                 absl::Span<float> out) = 0;
};

// Passes whole batches to `rank`, which is alone or leads the others.
std::unique_ptr<Replica> AsReplica(std::unique_ptr<RankReplica> rank);

}  // namespace diloco

#endif  // WORKER_TRAIN_RANK_REPLICA_H_
