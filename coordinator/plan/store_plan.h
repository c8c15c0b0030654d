// Estimates a round through an object store, for `dilococtl plan`. The figures
// are computed from sizes and assumed rates. The store is assumed to keep up
// with every link.
#ifndef COORDINATOR_PLAN_STORE_PLAN_H_
#define COORDINATOR_PLAN_STORE_PLAN_H_

#include <cstdint>
#include <optional>
#include <vector>

#include "common/tensor/codec.h"

namespace diloco {

// One aggregator is assumed to read, process and write this many bytes/s.
inline constexpr double kAggregatorRate = 2e9;
// Downloading 10^9 bytes from the store is assumed to cost this much, unless
// the run file names a price.
inline constexpr double kAssumedEgressPrice = 0.05;

struct StorePlanInput {
  std::vector<int64_t> fragment_elements;
  Codec up = Codec::kFp16;
  Codec down = Codec::kFp16;
  // The size of the model plus the outer state, in multiples of the model in
  // fp32.
  uint64_t copies = 3;
  uint32_t workers = 2;
  double link_rate = 125e6;  // Each worker's link, in bytes/s each way.
  // With 0 aggregators, the coordinator counts as one. If no number is given,
  // the plan takes enough of them that their work lasts no longer than a
  // worker's transfers.
  std::optional<uint32_t> aggregators;
  uint64_t rounds = 1;
  uint64_t keep_last = 5;
  uint64_t keep_every = 0;
  uint64_t selected_models = 0;  // See SelectedModels in disk_need.h.
  double egress_price = kAssumedEgressPrice;
};

// Unless stated otherwise, a figure covers one round of every fragment.
struct StorePlan {
  uint64_t slices = 0;
  uint32_t aggregators = 0;
  double aggregator_bytes = 0;  // The peak memory of each.

  // The durations of a round's phases, which are assumed not to overlap.
  double upload_seconds = 0;
  double validate_seconds = 0;
  double aggregate_seconds = 0;
  double download_seconds = 0;
  double round_seconds = 0;
  // Each fragment's part of `round_seconds`.
  std::vector<double> fragment_seconds;

  double peak_rate = 0;  // The most bytes/s that the store has to carry.
  // The size of a round's uploads, the recent versions and the version that is
  // being written.
  double stored_bytes = 0;
  // `stored_bytes` plus the versions that `keep_every` and `selected_models`
  // count.
  double stored_bytes_at_end = 0;
  uint64_t puts = 0;  // Requests for slices and manifests.
  uint64_t gets = 0;

  // The workers' downloads only. Aggregators are assumed to run next to the
  // store.
  double egress_bytes = 0;
  double egress_price = 0;
  double egress_cost = 0;
  double egress_cost_of_run = 0;
};

StorePlan StorePlanOf(const StorePlanInput& input);

}  // namespace diloco

#endif  // COORDINATOR_PLAN_STORE_PLAN_H_
