#include "coordinator/runtime/waiting_watch.h"

#include <algorithm>
#include <utility>

#include "absl/strings/str_cat.h"
#include "absl/strings/str_format.h"
#include "coordinator/core/auto_interval.h"
#include "coordinator/core/overlap.h"
#include "coordinator/core/pace.h"
#include "coordinator/core/shares.h"

namespace diloco {
namespace {

// The finding clears at a lower share than raises it, so that it does not flap.
constexpr double kRaiseAbove = 0.2;
constexpr double kClearBelow = 0.15;
// A round that loses less than this belongs to a trial with a tiny model.
constexpr double kLeastLostSeconds = 1;

bool BySpeedHelps(const Policy& policy, const StatusReport& status,
                  const std::string& slowest) {
  std::map<std::string, Pace> paces;
  for (const WorkerReport& worker : status.workers) {
    const ProgressReport& beat = worker.progress;
    if (worker.membership != "active" || beat.step_seconds <= 0) continue;
    // The syncs of the others include their wait for the slowest.
    const double sync =
        std::max(worker.upload_seconds + beat.download_seconds,
                 worker.name == slowest ? beat.sync_seconds : 0);
    paces[worker.name] = {.step = beat.step_seconds,
                          .upload = sync,
                          .overlap = LargestOverlap(policy)};
  }
  return paces.size() < 2 || GainOfStepsBySpeed(paces, policy.interval) > 1.05;
}

const char* Remedy(const Policy& policy, const StatusReport& status,
                   const std::string& slowest) {
  if (policy.weighting == Weighting::kReported) {
    return "Fewer steps would leave some of its data unread, so only more or "
           "faster GPUs at that site help";
  }
  const RoundRules rules(policy);
  const bool equal_steps = rules.workers_block && !rules.by_speed;
  if (equal_steps && BySpeedHelps(policy, status, slowest)) {
    return "Run dilococtl set sync.steps by_speed, so that slower workers take "
           "fewer steps; their data then weighs less";
  }
  if (!equal_steps && !rules.has_quorum) {
    return "Run dilococtl set sync.quorum 1, so that rounds do not wait for a "
           "late worker";
  }
  if (policy.interval_auto)
    return "Check that worker's device and link with diloco-worker doctor";
  return "Raise sync.interval with dilococtl set, so that a slow step or "
         "transfer is a smaller part of a round";
}

std::string WaitingText(const std::string& slowest, double share,
                        const char* remedy) {
  return absl::StrFormat(
      "workers wait for slower ones, such as %s, %.0f%% of the time. %s",
      slowest, 100 * share, remedy);
}

// Holds what equal steps cost the workers of the open round.
struct StepSpread {
  std::string slowest;
  double waiting = 0;       // The mean share of their time.
  double lost_seconds = 0;  // The mean in a round.
};

// Returns nothing unless two of the awaited workers have timed their steps.
std::optional<StepSpread> SpreadOfSteps(const Policy& policy,
                                        const StatusReport& status) {
  // A worker's first steps may include compiling.
  constexpr uint64_t kFewestSteps = 3;
  StepSpread spread;
  double longest = 0, sum = 0, count = 0;
  for (const WorkerReport& worker : status.workers) {
    const Pace pace = {worker.progress.step_seconds};
    if (worker.membership != "active" || !pace.measured() ||
        worker.progress.inner_steps < kFewestSteps ||
        (!worker.delivered &&
         std::ranges::count(status.fragments[0].late, worker.name) > 0))
      continue;
    const double finish = pace.Finish(policy.interval);
    sum += finish;
    ++count;
    if (finish <= longest) continue;
    longest = finish;
    spread.slowest = worker.name;
  }
  if (count < 2) return std::nullopt;
  spread.lost_seconds = longest - sum / count;
  spread.waiting = spread.lost_seconds / longest;
  return spread;
}

// Slow rounds would take hours to measure, so their step times decide.
std::string ForecastText(const Policy& policy, const StatusReport& status,
                         bool raised) {
  const RoundRules rules(policy);
  if (rules.by_speed || rules.has_quorum || !rules.workers_block) return "";
  const std::optional<StepSpread> spread = SpreadOfSteps(policy, status);
  if (!spread || spread->waiting <= (raised ? kClearBelow : kRaiseAbove))
    return "";
  const bool costly = absl::Seconds(spread->lost_seconds) >=
                      WaitingWatch::kPeriod / WaitingWatch::kRounds;
  // A straggler is awaited only for the steps that remain of its interval.
  const bool awaited =
      std::ranges::count(status.fragments[0].awaited,
                         std::pair(spread->slowest, policy.interval)) > 0;
  if (!raised && !(costly && awaited)) return "";
  return WaitingText(spread->slowest, spread->waiting,
                     Remedy(policy, status, spread->slowest));
}

// Holds the means over a period's rounds and workers.
struct RoundCost {
  double lost_seconds = 0;  // Outside kept steps.
  double discarded_seconds = 0;
  double aggregating_seconds = 0;
  double bytes_received = 0;  // The total from all workers.
};

std::string LimitText(const Policy& policy, const StatusReport& status,
                      const RoundCost& cost) {
  const bool may_overlap = MayLeaseOverlap(policy) && !policy.overlap_auto;
  const std::string remedy =
      may_overlap ? "run dilococtl set sync.overlap auto"
      : policy.interval_auto
          ? "see in dilococtl status what limits the automatic interval" +
                TrafficCaveat(policy)
          : "raise sync.interval with dilococtl set";
  if (2 * cost.discarded_seconds > cost.lost_seconds) {
    return policy.overlap > 0
               ? absl::StrCat(
                     "The merge overwrites the steps of sync.overlap; ", remedy)
               : "Updates are refused or dropped; dilococtl watch shows why";
  }
  std::multimap<double, std::string> uploads;
  double sync = 0;
  for (const WorkerReport& worker : status.workers) {
    if (worker.membership != "active" || worker.upload_seconds <= 0) continue;
    uploads.emplace(worker.upload_seconds, worker.name);
    sync =
        std::max({sync, worker.upload_seconds, worker.progress.sync_seconds});
  }
  if (2 * sync < cost.lost_seconds) {
    return "Syncs are short, so the sites lose the time to restarts, "
           "evaluations or checkpoints; read their logs";
  }
  if (2 * cost.aggregating_seconds > sync) {
    return absl::StrFormat(
        "The limit is the outer step, which takes %.1f s. Give the coordinator "
        "a faster disk (with a store, more aggregators), or %s",
        cost.aggregating_seconds, remedy);
  }
  constexpr double kSmallUpdateBytes = 100'000;
  if (const double bytes =
          cost.bytes_received / static_cast<double>(uploads.size());
      bytes > 0 && bytes < kSmallUpdateBytes) {
    return absl::StrCat(
        "Updates are small, so the limit is probably the round trips; ",
        remedy);
  }
  const auto& [longest, site] = *uploads.rbegin();
  if (uploads.size() == 1 || longest > 1.5 * uploads.begin()->first) {
    return absl::StrFormat(
        "The limit is the link of %s, whose upload takes %.1f s. Check it with "
        "diloco-worker doctor, or %s",
        site, longest, remedy);
  }
  return absl::StrFormat(
      "The limit is the coordinator's link, unless all sites are equally slow: "
      "uploads arrive at %.1f Mbit/s in all. Use a faster link, or %s",
      8e-6 * cost.bytes_received / longest, remedy);
}

}  // namespace

void WaitingWatch::Observe(const Policy& policy, const StatusReport& status,
                           Instant now) {
  // Between two rounds, it is not known whom the next will wait for.
  if (status.phase != RunPhase::kRunning || status.fragments.empty()) {
    forecast_.clear();
  } else if (!status.fragments[0].awaited.empty()) {
    forecast_ = ForecastText(policy, status, !forecast_.empty());
  }
  // The first round includes the wait for the workers to join.
  if (status.phase != RunPhase::kRunning || status.fragments.empty() ||
      status.fragments[0].version == 0) {
    begin_ = {};
    if (status.phase == RunPhase::kFinished) finding_.clear();
    return;
  }
  for (const StatusReport::Fragment& fragment : status.fragments) {
    if (fragment.delivered == 0) continue;
    for (const auto& [name, steps] : fragment.awaited) ++awaited_[name];
  }
  aggregating_ += now - aggregating_since_.value_or(now);
  aggregating_since_.reset();
  if (std::ranges::any_of(status.fragments, &StatusReport::Fragment::folding))
    aggregating_since_ = now;
  Sample sample = {
      now, status.fragments[0].version, {}, status.bulk_bytes_received};
  if (!begin_.workers.empty() && (sample.version < begin_.version + kRounds ||
                                  now - begin_.at < kPeriod)) {
    return;
  }
  for (const WorkerReport& worker : status.workers) {
    // A restarted coordinator has no counters until the worker's heartbeat.
    if (worker.membership != "active" || worker.progress.inner_steps == 0)
      continue;
    const ProgressReport& beat = worker.progress;
    sample.workers[worker.name] = {beat.wait_seconds, beat.train_seconds,
                                   beat.discarded_seconds};
  }
  if (!begin_.workers.empty()) Judge(policy, status, sample);
  begin_ = std::move(sample);
  awaited_.clear();
  aggregating_ = {};
}

void WaitingWatch::Judge(const Policy& policy, const StatusReport& status,
                         const Sample& end) {
  const double seconds = absl::ToDoubleSeconds(end.at - begin_.at);
  std::multimap<double, std::string> shares;
  Seconds sum;
  for (const auto& [name, own] : end.workers) {
    const auto found = begin_.workers.find(name);
    if (found == begin_.workers.end()) continue;
    const Seconds& before = found->second;
    if (own.waited < before.waited || own.trained < before.trained) continue;
    const double waited = std::min(seconds, own.waited - before.waited);
    shares.emplace(waited / seconds, name);
    sum.waited += waited;
    sum.trained += own.trained - before.trained;
    sum.discarded += std::max(0.0, own.discarded - before.discarded);
  }
  const double limit = finding_.empty() ? kRaiseAbove : kClearBelow;
  finding_.clear();
  if (shares.empty()) return;
  // The worker that waits least may be one that rounds close without, so its
  // share only breaks a tie. Even the slowest worker waits for the outer step
  // and for transfers.
  const auto& [common, slowest] = *std::max_element(
      shares.begin(), shares.end(), [this](const auto& a, const auto& b) {
        return awaited_[a.second] < awaited_[b.second];
      });
  const double all = seconds * static_cast<double>(shares.size());
  const double kept_before = std::exchange(
      kept_share_, std::clamp((sum.trained - sum.discarded) / all, 0.0, 1.0));
  const auto rounds = static_cast<double>(end.version - begin_.version);
  const RoundCost cost = {
      (1 - kept_share_) * seconds / rounds,
      sum.discarded / all * seconds / rounds,
      absl::ToDoubleSeconds(aggregating_) / rounds,
      static_cast<double>(end.bytes_received - begin_.bytes_received) / rounds};
  const bool stays_low = kept_before > 0 &&
                         cost.lost_seconds >= kLeastLostSeconds &&
                         1 - std::max(kept_share_, kept_before) > limit;
  const double share = sum.waited / all - common;
  // Fewer steps do not help a worker that is late because of its link.
  const RoundRules rules(policy);
  const std::optional<StepSpread> spread = SpreadOfSteps(policy, status);
  const bool links_differ =
      rules.keeps_pace || (rules.workers_block && !rules.by_speed && spread &&
                           2 * spread->waiting < share);
  if (!links_differ &&
      (share > limit || (stays_low && 2 * share > 1 - kept_share_))) {
    finding_ = WaitingText(slowest, share, Remedy(policy, status, slowest));
  } else if (stays_low) {
    finding_ = absl::StrFormat(
        "only %.0f%% of the workers' time is in steps whose progress is kept. "
        "%s",
        100 * kept_share_, LimitText(policy, status, cost));
  }
}

}  // namespace diloco
