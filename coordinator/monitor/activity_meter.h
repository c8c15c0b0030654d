// Turns the time counters in one worker's heartbeats into a timeline.
//
// A counter moves only when a step, transfer or wait has ended, so its growth
// is spread over the time since the counters last moved. A transfer that
// overlaps training counts as training: the accelerator was busy.
#ifndef COORDINATOR_MONITOR_ACTIVITY_METER_H_
#define COORDINATOR_MONITOR_ACTIVITY_METER_H_

#include <array>
#include <optional>

#include "coordinator/history/timeline.h"
#include "coordinator/runtime/coordinator.h"

namespace diloco {

// Returns what the worker is doing according to its latest heartbeat.
Activity::Kind CurrentActivity(const WorkerReport& worker);

// Returns whether the worker is active or suspect.
bool IsPresent(const WorkerReport& worker);

class ActivityMeter {
 public:
  void Observe(const WorkerReport& worker, bool paused, double now,
               Timeline& timeline);

  // Returns the time up to which the timeline is complete.
  double booked_until() const { return booked_until_; }
  const ActivitySeconds& totals() const { return totals_; }

 private:
  // The seconds of training, transfer and waiting, in the order of
  // Activity::Kind.
  using Counters = std::array<double, 3>;

  ActivitySeconds Split(const Counters& before, const Counters& after,
                        double elapsed, double step_seconds);

  double booked_until_ = 0;
  std::optional<Counters> counters_;
  // The growth that did not fit into its interval and is carried to the next,
  // because heartbeats, steps and observations are not aligned.
  Counters carried_ = {};
  ActivitySeconds totals_ = {};
};

}  // namespace diloco

#endif  // COORDINATOR_MONITOR_ACTIVITY_METER_H_
