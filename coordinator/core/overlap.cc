#include "coordinator/core/overlap.h"

#include <algorithm>
#include <cmath>

#include "coordinator/core/leases.h"
#include "coordinator/core/pace.h"
#include "coordinator/core/turns.h"

namespace diloco {
namespace {

// Overlapped steps start from an older model, so a cheap wait is better. Each
// decision has two thresholds, so that a noisy link does not flip it.
constexpr double kBeginAbove = 0.05;
constexpr double kEndBelow = 0.03;
constexpr double kHeadroom = 1.15;
constexpr double kMostHeadroom = 1.5;
// The rest of an interval corrects what the merge has got wrong.
constexpr double kLargestShare = 0.9;
// A short run, which has less than this, loses more than it gains by lowering
// it.
constexpr double kHarmlessMomentum = 0.5;
// The number of syncs whose median ignores a single slow one.
constexpr size_t kSyncsKept = 3;

// The longest lease was rounded least.
Lease LongestLease(const OpenRound& round) {
  Lease longest;
  for (const auto& [name, lease] : round.leases) {
    if (lease.steps > longest.steps) longest = lease;
  }
  return longest;
}

double ShareOfNewRound(const RoundContext& round,
                       absl::Span<const Lease> leases) {
  double sync = 0, steps = 0;
  for (const Lease& lease : leases) {
    const auto found = round.soft.workers.find(lease.worker);
    if (found == round.soft.workers.end()) continue;
    const Pace pace = PaceOf(round, lease.worker, Situation::kSteady);
    // With a fixed interval, only a measured sync starts the overlap.
    if (round.policy.interval_auto || !found->second.syncs.seconds.empty())
      sync = std::max(sync, pace.Sync());
    steps = std::max(steps, lease.steps * pace.step);
  }
  const double before = round.state.overlap_share;
  // After a restart, nothing is measured yet.
  return OverlapShare(round.policy,
                      sync > 0 && steps > 0 ? sync / steps : before, before);
}

}  // namespace

bool MayLeaseOverlap(const RoundSettings& settings) {
  return settings.merge == MergeMode::kExact && settings.mix == 0 &&
         ((settings.fast_transfer && !settings.stagger) ||
          settings.fragments.count == 1);
}

double LargestOverlap(const RoundSettings& settings) {
  return OverlapShare(settings, /*sync=*/1);
}

double OverlapShare(const RoundSettings& settings, double sync, double before) {
  if (!MayLeaseOverlap(settings)) return 0;
  if (!settings.overlap_auto) return settings.overlap_share;
  if (sync < (before > 0 ? kEndBelow : kBeginAbove)) return 0;
  const bool fits = before >= sync && before <= kMostHeadroom * sync;
  return std::min(kLargestShare, fits ? before : kHeadroom * sync);
}

void AssignOverlap(const RoundContext& round, uint64_t tokens_left,
                   absl::Span<Lease> leases) {
  const bool is_open = round.of().open.has_value();
  const double share =
      is_open ? LeasedOverlap(round.state) : ShareOfNewRound(round, leases);
  uint64_t all = 0;
  for (const Lease& lease : leases) all += lease.steps;
  if (share == 0 || all == 0) return;
  if (is_open) {
    for (const auto& [name, lease] : round.open().leases) all += lease.steps;
  }
  const uint64_t steps_left =
      tokens_left / std::max<uint64_t>(1, round.policy.batch_tokens);
  const uint32_t interval =
      IntervalOfRound(round, round.last_round() + (is_open ? 1 : 2));
  for (Lease& lease : leases) {
    if (round.state.workers.at(lease.worker).draining) continue;
    Pace pace = PaceOf(round, lease.worker, Situation::kSteady);
    pace.overlap = share;
    // The next lease, which may be the run's short last one, keeps a step.
    const uint64_t next = std::clamp<uint64_t>(
        std::min(steps_left, 2 * all) * lease.steps / all, 1, interval);
    lease.overlap =
        std::min(pace.Overlapped(lease.steps), static_cast<uint32_t>(next - 1));
    lease.turn_steps = TurnSteps(round, lease);
  }
}

double LeasedOverlap(const State& state) {
  if (state.fragments.empty()) return 0;
  const std::optional<OpenRound>& open = state.fragments.back().open;
  if (!open.has_value()) return 0;
  const Lease lease = LongestLease(*open);
  return static_cast<double>(lease.overlap) / std::max(1U, lease.steps);
}

double DelayOfParts(const OpenRound& round) {
  const Lease lease = LongestLease(round);
  return static_cast<double>(lease.overlap - lease.turn_steps) /
         std::max(1U, lease.steps);
}

double LossOfDelay(double delay, size_t sites) {
  constexpr double kPercentPerDoubling = 1.25;
  return kPercentPerDoubling * delay * delay *
         std::log2(std::max<size_t>(1, sites));
}

double MomentumWithOverlap(const StepSpec& step, const OpenRound& round) {
  if (step.optimizer != "nesterov") return step.momentum;
  return std::max(std::min(step.momentum, kHarmlessMomentum),
                  step.momentum - DelayOfParts(round) * (1 - step.momentum));
}

void NoteOverlap(const State& state, Soft& soft, const Fact& fact,
                 Instant now) {
  const auto* closed = std::get_if<RoundClosed>(&fact);
  if (closed == nullptr || closed->fragment >= state.parts ||
      soft.rounds.empty())
    return;
  const auto& arrivals = soft.rounds[closed->fragment].arrivals;
  for (const RoundMember& member : closed->members) {
    const auto arrival = arrivals.find(member.worker);
    if (arrival == arrivals.end()) continue;
    Soft::Worker::Syncs& syncs = soft.workers[member.worker].syncs;
    if (closed->fragment == 0) {
      syncs.round = closed->round;
      syncs.waited = 0;
    }
    // On a fast link, the last part waits longest, for the thinner links.
    syncs.waited =
        std::max(syncs.waited, absl::ToDoubleSeconds(now - arrival->second));
  }
}

void MeasureSync(Soft::Worker& worker, uint64_t round, double seconds) {
  Soft::Worker::Syncs& syncs = worker.syncs;
  if (round == 0) syncs.expected = seconds;
  if (round == 0 || round != syncs.round) return;
  syncs.round = 0;
  // The later parts of an upload continue during the wait.
  syncs.seconds.push_back(std::max(seconds - syncs.waited,
                                   std::min(seconds, worker.upload_seconds)));
  if (syncs.seconds.size() > kSyncsKept)
    syncs.seconds.erase(syncs.seconds.begin());
}

}  // namespace diloco
