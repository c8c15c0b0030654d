#include "coordinator/runtime/lag_watch.h"

#include <algorithm>
#include <utility>

#include "absl/strings/str_cat.h"

namespace diloco {

void LagWatch::Observe(const StatusReport& status) {
  const std::map<std::string, Mark> before = std::exchange(marks_, {});
  const std::vector<HealthFinding> raised = std::exchange(findings_, {});
  if (status.phase != RunPhase::kRunning || status.fragments.empty()) return;
  for (const WorkerReport& worker : status.workers) {
    const ProgressReport& beat = worker.progress;
    const Mark now = {status.fragments[0].version, beat.version,
                      beat.inner_steps};
    if (worker.membership != "active") continue;
    const auto old = before.find(worker.name);
    // A snapshot brings a worker closer for a moment, so only a step counts as
    // a recovery.
    const auto found =
        std::ranges::find(raised, worker.name, &HealthFinding::worker);
    if (found != raised.end() && old->second.steps == now.steps) {
      marks_.insert(*old);
      findings_.push_back(*found);
      continue;
    }
    // The first download may take any number of rounds.
    if (!beat.digest || now.held >= now.newest) continue;
    const uint64_t lag = now.newest - now.held;
    const bool gains = old == before.end() || old->second.steps != now.steps ||
                       lag < old->second.newest - old->second.held;
    Mark& mark = marks_[worker.name] = gains ? now : old->second;
    if (now.held == mark.held) continue;
    const bool is_long = now.newest >= mark.newest + kRounds;
    // A long wait for the first change may have been an outage that has ended.
    if (!std::exchange(mark.downloading, true) && is_long) {
      mark = {now.newest, now.held, now.steps, true};
      continue;
    }
    if (!is_long) continue;
    findings_.push_back(
        {HealthFinding::kLaggingWorker, worker.name,
         absl::StrCat(
             "worker ", worker.name,
             " is not catching up: its link has not kept pace with the last ",
             now.newest - mark.newest,
             " rounds. Run diloco-worker doctor there",
             status.interval_reason.empty() ? ", or raise sync.interval"
                                            : "")});
  }
}

}  // namespace diloco
