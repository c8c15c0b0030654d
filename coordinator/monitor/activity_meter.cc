#include "coordinator/monitor/activity_meter.h"

#include <algorithm>
#include <utility>

namespace diloco {
namespace {

// How late the monitor may learn of a counter's growth, apart from a step.
constexpr double kJitterSeconds = 2.5;

}  // namespace

bool IsPresent(const WorkerReport& worker) {
  return worker.membership == "active" || worker.membership == "suspect";
}

Activity::Kind CurrentActivity(const WorkerReport& worker) {
  if (worker.membership != "active") return Activity::kUnreachable;
  const std::string& state = worker.progress.state;
  if (state == "training") return Activity::kTraining;
  if (state == "uploading" || state == "downloading")
    return Activity::kTransfer;
  return state == "waiting" ? Activity::kWaiting : Activity::kOther;
}

void ActivityMeter::Observe(const WorkerReport& worker, bool paused, double now,
                            Timeline& timeline) {
  if (booked_until_ == 0 || now < booked_until_) booked_until_ = now;
  const double elapsed = now - booked_until_;
  const ProgressReport& beat = worker.progress;
  const Activity::Kind current = CurrentActivity(worker);
  const Counters after = {beat.train_seconds, beat.transfer_seconds,
                          beat.wait_seconds};
  // The state is empty until the first heartbeat of a session.
  const bool counting =
      current != Activity::kUnreachable && !beat.state.empty();
  const std::optional<Counters> before =
      std::exchange(counters_, counting ? std::optional(after) : std::nullopt);

  ActivitySeconds seconds = {};
  if (!counting || !before.has_value()) {
    seconds[current] = elapsed;
  } else if (*before != after) {
    seconds = Split(*before, after, elapsed, beat.step_seconds);
  } else if (paused && current == Activity::kWaiting) {
    seconds[Activity::kWaiting] = elapsed;  // Workers do not count a pause.
  } else {
    return;
  }
  timeline.Add(worker.name, booked_until_, now, seconds);
  booked_until_ = now;
  for (size_t kind = 0; kind < seconds.size(); ++kind) {
    totals_[kind] += seconds[kind];
  }
}

ActivitySeconds ActivityMeter::Split(const Counters& before,
                                     const Counters& after, double elapsed,
                                     double step_seconds) {
  const double most_carried = kJitterSeconds + std::max(0.0, step_seconds);
  ActivitySeconds seconds = {};
  for (size_t kind = 0; kind < after.size(); ++kind) {
    const double grown =
        carried_[kind] + std::max(0.0, after[kind] - before[kind]);
    seconds[kind] = std::min(grown, elapsed);
    carried_[kind] = std::min(grown - seconds[kind], most_carried);
    elapsed -= seconds[kind];
  }
  seconds[Activity::kOther] = elapsed;
  return seconds;
}

}  // namespace diloco
