// Holds all that the monitor knows about a run at one moment. Metrics and the
// status page are both rendered from it, so they agree. Unknown figures are
// NaN.
#ifndef COORDINATOR_MONITOR_RUN_SNAPSHOT_H_
#define COORDINATOR_MONITOR_RUN_SNAPSHOT_H_

#include <string>
#include <vector>

#include "common/metrics/metrics.h"
#include "coordinator/history/figures.h"
#include "coordinator/history/timeline.h"
#include "coordinator/monitor/headline.h"
#include "coordinator/runtime/coordinator.h"
#include "nlohmann/json.hpp"

namespace diloco {

struct WorkerSnapshot {
  WorkerReport report;
  double booked_until = kNotKnown;
  ActivitySeconds activity = {};
  double utilisation = kNotKnown;
  double tokens_per_second = kNotKnown;  // The speed over compute time only.
  double norm = kNotKnown;
  // The time that rounds waited for this worker while they already had at least
  // half of their updates.
  double holdup_seconds = 0;
};

// Holds the durations of a round's consecutive phases, in seconds.
struct RoundPhases {
  double first_update = kNotKnown;
  double other_updates = kNotKnown;
  double outer_step = kNotKnown;
};

struct RunSnapshot {
  double time = 0;
  StatusReport status;  // The status, with its workers moved to `workers`.
  std::vector<WorkerSnapshot> workers;
  Headline headline;
  uint64_t history_revision = 0;
  bool history_complete = false;

  double train_loss = kNotKnown;
  double norm = kNotKnown;
  double last_outer_step = kNotKnown;
  double last_progress = kNotKnown;
  double round_seconds = kNotKnown;
  double tokens_per_second = kNotKnown;
  double progress = kNotKnown;
  double seconds_left = kNotKnown;
  double utilisation = kNotKnown;
  double mfu = kNotKnown;
  RoundPhases phases;
  double compression_up = kNotKnown;
  double compression_down = kNotKnown;
  double disk_free_bytes = kNotKnown;
};

// The phases' names, indexed by RunPhase.
inline constexpr const char* kRunPhaseNames[] = {"waiting", "running", "paused",
                                                 "finished"};

std::vector<CollectedMetric> SnapshotMetrics(const RunSnapshot& run);
nlohmann::json SnapshotJson(const RunSnapshot& run);

// A standby exports this metric too.
CollectedMetric RunInfoMetric(const std::string& run);

}  // namespace diloco

#endif  // COORDINATOR_MONITOR_RUN_SNAPSHOT_H_
