// Summarises a run's losses on its current validation data.
#ifndef COORDINATOR_VERSIONS_LOSS_SUMMARY_H_
#define COORDINATOR_VERSIONS_LOSS_SUMMARY_H_

#include <cstdint>
#include <optional>

#include "coordinator/core/state.h"

namespace diloco {

struct LossSummary {
  double start = 0;
  std::optional<double> best;  // Absent if a rollback has just undone it.
  uint64_t best_version = 0;
  double newest = 0;
};

// Returns nothing while the run has no evaluation.
std::optional<LossSummary> SummariseLosses(const State& state);

}  // namespace diloco

#endif  // COORDINATOR_VERSIONS_LOSS_SUMMARY_H_
