// Derives rates, shares and phase times from the coordinator's journal records
// and status reports. It does no I/O and reads no clock.
#ifndef COORDINATOR_MONITOR_RUN_METER_H_
#define COORDINATOR_MONITOR_RUN_METER_H_

#include <map>
#include <string>
#include <vector>

#include "common/tensor/layout.h"
#include "coordinator/history/history_file.h"
#include "coordinator/monitor/activity_meter.h"
#include "coordinator/monitor/run_snapshot.h"

namespace diloco {

// RunMeter is not thread-safe.
class RunMeter {
 public:
  explicit RunMeter(const Layout& layout);

  // Takes the records of a RoundJoiner. `time` is NaN for a record from before
  // this process started.
  void Add(const Fact& fact, double time);
  // Extends the timeline to `now` and returns a snapshot of the run.
  RunSnapshot Observe(StatusReport status, double now, SavedHistory& saved);

 private:
  struct FragmentMeter {
    double fp32_bytes = 0;
    double opened = kNotKnown;
    double first_update = kNotKnown;
    double closed = kNotKnown;
  };
  struct WorkerMeter {
    ActivityMeter activity;
    std::map<uint32_t, double> norms;  // The latest norm of each fragment.
    double holdup_seconds = 0;
  };

  void MeasureWorkers(Timeline& timeline, RunSnapshot& run);
  void MeasureHoldup(const RunSnapshot& run);

  std::vector<FragmentMeter> fragments_;
  std::map<std::string, WorkerMeter> workers_;
  RoundPhases phases_;
  double compression_up_ = kNotKnown;
  double compression_down_ = kNotKnown;
  double last_progress_ = kNotKnown;
  double observed_at_ = kNotKnown;
};

}  // namespace diloco

#endif  // COORDINATOR_MONITOR_RUN_METER_H_
