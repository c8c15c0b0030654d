#include "worker/core/idle_timer.h"

#include <algorithm>
#include <utility>

namespace diloco {

absl::string_view WhyRunStandsStill(const RunView& view) {
  if (view.phase == RunPhase::kPaused) return "the run is paused";
  if (view.phase == RunPhase::kWaiting) return "the run has not started";
  const Standstill cause = CausesOf(view).standstill;
  if (cause == Standstill::kNoShare) return kNoShareNotice;
  const bool awaits =
      cause == Standstill::kAwaitsWorkers && view.phase == RunPhase::kRunning;
  return awaits ? "the round waits for more workers" : "";
}

void IdleTimer::Observe(const RunView& view, WorkerTask task, Instant now) {
  idled_ += now - std::exchange(idle_since_, std::nullopt).value_or(now);
  if (task == WorkerTask::kTraining) {
    round_due_.reset();
    idled_ = absl::ZeroDuration();
  }
  if (task != WorkerTask::kNone) return;
  // An extension moves a round's deadline, but not this one.
  if (!round_due_.has_value()) {
    round_due_ = now;
    for (const LeaseView& lease : view.leases)
      round_due_ = std::max(*round_due_, now + lease.deadline_left);
  }
  if (now < *round_due_ && WhyRunStandsStill(view).empty()) {
    idled_ = absl::ZeroDuration();
  } else {
    idle_since_ = now;
  }
}

absl::Duration IdleTimer::TimeLeft(Instant now) const {
  return idle_since_.has_value() ? timeout_ - idled_ - (now - *idle_since_)
                                 : absl::InfiniteDuration();
}

}  // namespace diloco
