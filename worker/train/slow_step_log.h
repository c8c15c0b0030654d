// Logs the progress of a step that takes long, so that a site which is far too
// slow for its run does not look hung.
#ifndef WORKER_TRAIN_SLOW_STEP_LOG_H_
#define WORKER_TRAIN_SLOW_STEP_LOG_H_

#include <cstdint>
#include <string>
#include <utility>

#include "common/base/clock.h"
#include "common/base/logging.h"
#include "common/base/quantities.h"

namespace diloco {

// The time between lines triples, also from step to step, so a run of steps
// that are slow but acceptable has only a few lines.
class SlowStepLog {
 public:
  SlowStepLog(std::string device, bool gpu, Clock* clock = Clock::Real())
      : device_(std::move(device)), gpu_(gpu), clock_(clock) {}

  // `seconds_at_peak` is the step's time at the device's highest speed.
  void Begin(double seconds_at_peak) {
    constexpr double kTooSlowSeconds = 60;
    began_ = clock_->Now();
    if (!std::exchange(first_, false) || gpu_ ||
        seconds_at_peak < kTooSlowSeconds)
      return;
    DILOCO_LOG(WARNING) << "one step takes at least "
                        << FormatSeconds(seconds_at_peak)
                        << " on this CPU, so this run needs GPUs. To try the "
                           "programs on CPUs, use config init --model tiny";
  }

  void PassDone(int64_t done, int64_t passes) {
    const absl::Duration taken = clock_->Now() - began_;
    if (taken < next_line_ || done >= passes) return;
    next_line_ = 3 * taken;
    DILOCO_LOG(INFO) << "this step has done " << done << " of " << passes
                     << " micro-batches on " << device_
                     << ", and will take about "
                     << FormatSeconds(
                            absl::ToDoubleSeconds(taken * passes / done));
  }

 private:
  const std::string device_;
  const bool gpu_;
  Clock* const clock_;
  bool first_ = true;
  Instant began_;
  absl::Duration next_line_ = absl::Seconds(15);
};

}  // namespace diloco

#endif  // WORKER_TRAIN_SLOW_STEP_LOG_H_
