#include "coordinator/core/quorum.h"

#include <algorithm>
#include <cmath>

#include "absl/types/span.h"
#include "coordinator/core/pace.h"
#include "coordinator/core/round_policy.h"
#include "coordinator/core/soft.h"

namespace diloco {
namespace {

// A worker is similar if it needs at most this share of an interval beyond the
// grace.
constexpr double kSimilar = 0.125;
// A round waits at most this share of an interval for answers to its last call.
constexpr double kAfterLastCall = 0.25;

absl::Duration GraceAfter(const Policy& policy, absl::Duration taken) {
  return policy.grace + policy.grace_share * taken;
}

// The updates that start the grace, and the numbers that it waits for.
struct Tally {
  std::vector<std::string> whole;  // These have ended a whole interval.
  size_t whole_needed = 0;
  size_t needed = 0;  // This counts updates of any length.

  size_t Missing(const OpenRound& open) const {
    return std::max(whole_needed - std::min(whole_needed, whole.size()),
                    needed - std::min(needed, open.committed.size()));
  }
};

Tally TallyOf(const Policy& policy, const State& state, const OpenRound& open,
              size_t quorum, size_t least) {
  Tally tally;
  size_t expected = 0;
  for (const auto& [name, lease] : open.leases) {
    if (open.late.contains(name) || lease.window_steps > 0 ||
        (lease.steps < open.steps && !policy.steps_by_speed)) {
      continue;
    }
    const auto update = open.committed.find(name);
    if (update == open.committed.end()) {
      expected += state.workers.at(name).membership == Membership::kActive &&
                  !open.refused.contains(name);
    } else if (2 * uint64_t{update->second.value.steps} >= lease.steps) {
      tally.whole.push_back(name);
    }
  }
  tally.whole_needed = std::min(quorum, tally.whole.size() + expected);
  tally.needed =
      std::max<size_t>({1, least, CountsWhenLate(policy.late) ? quorum : 0});
  return tally;
}

size_t Leased(const OpenRound& open) {
  return open.leases.size() - open.late.size();
}

std::optional<Tally> TallyOfQuorum(const Policy& policy, const State& state,
                                   uint32_t fragment) {
  if (!HasQuorum(policy) || IsLastRound(policy, state, fragment)) {
    return std::nullopt;
  }
  const OpenRound& open = *state.fragments[fragment].open;
  return TallyOf(policy, state, open, QuorumOf(policy, Leased(open)),
                 policy.min_updates);
}

// Returns when the n-th of these updates arrived. One from before a restart
// counts as if it had arrived with the restart.
Instant NthArrival(const Soft::Round& times,
                   const std::vector<std::string>& names, size_t n) {
  std::vector<Instant> came;
  for (const std::string& name : names) {
    const auto found = times.arrivals.find(name);
    came.push_back(found == times.arrivals.end() ? times.started_at
                                                 : found->second);
  }
  std::sort(came.begin(), came.end());
  return n == 0 ? times.started_at : came[n - 1];
}

std::optional<Instant> GraceEndsOf(const Policy& policy, const OpenRound& open,
                                   const Soft& soft, uint32_t fragment,
                                   const Tally& tally) {
  if (tally.Missing(open) > 0) return std::nullopt;
  const Soft::Round times = RoundTimes(soft, fragment);
  std::vector<std::string> all;
  all.reserve(open.committed.size());
  for (const auto& [name, update] : open.committed) all.push_back(name);
  const Instant in =
      std::max(NthArrival(times, tally.whole, tally.whole_needed),
               NthArrival(times, all, tally.needed));
  return in + GraceAfter(policy, in - times.started_at);
}

// Returns how long an interval takes for those who have submitted. The round's
// own age is no measure, since it may have opened in mid-interval.
absl::Duration IntervalOf(const Policy& policy, const Soft& soft,
                          const OpenRound& open) {
  double seconds = 0;
  for (const auto& [name, update] : open.committed) {
    seconds = std::max(
        seconds,
        TrainingPaceOf(policy, soft, name).Finish(open.leases.at(name).steps));
  }
  return absl::Seconds(seconds);
}

absl::Span<const std::string> CalledIn(const Soft& soft, uint32_t fragment) {
  if (fragment >= soft.rounds.size()) return {};
  return soft.rounds[fragment].called;
}

// Returns the awaited workers that are predicted to answer a last call in time.
std::vector<std::string> WorthWaitingFor(const Policy& policy,
                                         const State& state, const Soft& soft,
                                         const OpenRound& open) {
  const absl::Duration interval = IntervalOf(policy, soft, open);
  const absl::Duration patience = kAfterLastCall * interval;
  std::vector<std::string> workers = WaitedFor(state, open);
  std::erase_if(workers, [&](const std::string& name) {
    const Lease& lease = open.leases.at(name);
    const Pace pace = PaceOf(soft, name);
    // One that catches up submits as soon as it can anyway.
    if (!pace.measured() || lease.window_steps > 0) return true;
    const bool nearly_done =
        absl::Seconds(TrainingPaceOf(policy, soft, name).Finish(lease.steps)) <=
        SimilarUntil(policy, interval) + patience;
    const bool answers = FitsLeases(policy) &&
                         absl::Seconds(pace.step + pace.upload) <= patience;
    return !nearly_done && !answers;
  });
  return workers;
}

}  // namespace

bool HasQuorum(const Policy& policy) {
  return policy.quorum > 0 || policy.quorum_share > 0;
}

size_t QuorumOf(const Policy& policy, size_t workers) {
  if (!HasQuorum(policy)) return workers;
  if (policy.quorum > 0) return std::min<size_t>(policy.quorum, workers);
  return static_cast<size_t>(
      std::ceil(policy.quorum_share * static_cast<double>(workers) - 1e-9));
}

size_t PaceSetters(const Policy& policy, size_t workers) {
  if (!policy.exact) return 1;
  return std::max<size_t>({1, QuorumOf(policy, workers), policy.min_updates});
}

absl::Duration SimilarUntil(const Policy& policy, absl::Duration interval) {
  return interval + GraceAfter(policy, interval) + kSimilar * interval;
}

std::optional<size_t> QuorumMissing(const Policy& policy, const State& state,
                                    uint32_t fragment) {
  const std::optional<Tally> tally = TallyOfQuorum(policy, state, fragment);
  if (!tally.has_value()) return std::nullopt;
  return tally->Missing(*state.fragments[fragment].open);
}

std::optional<Instant> GraceEnds(const Policy& policy, const State& state,
                                 const Soft& soft, uint32_t fragment) {
  const std::optional<Tally> tally = TallyOfQuorum(policy, state, fragment);
  if (!tally.has_value()) return std::nullopt;
  return GraceEndsOf(policy, *state.fragments[fragment].open, soft, fragment,
                     *tally);
}

std::vector<std::string> WhomToCall(const Policy& policy, const State& state,
                                    const Soft& soft, uint32_t fragment,
                                    Instant now) {
  const OpenRound& open = *state.fragments[fragment].open;
  if (open.committed.empty() || !CalledIn(soft, fragment).empty()) return {};
  std::optional<Instant> due;
  if (policy.exact) {
    due = GraceEnds(policy, state, soft, fragment);
    // Similar workers get the time to finish all their steps.
    if (due.has_value()) *due += kSimilar * IntervalOf(policy, soft, open);
  } else if (!IsLastRound(policy, state, fragment)) {
    due = GraceEndsOf(policy, open, soft, fragment,
                      TallyOf(policy, state, open, 1, 1));
  }
  if (!due.has_value() || now < *due) return {};
  return WorthWaitingFor(policy, state, soft, open);
}

bool IsCalled(const Soft& soft, uint32_t fragment, const std::string& worker) {
  return std::ranges::binary_search(CalledIn(soft, fragment), worker);
}

bool QuorumCloses(const Policy& policy, const State& state, const Soft& soft,
                  uint32_t fragment, Instant now) {
  const std::optional<Instant> ends = GraceEnds(policy, state, soft, fragment);
  if (!ends.has_value() || now < *ends) return false;
  const OpenRound& open = *state.fragments[fragment].open;
  const bool called = !CalledIn(soft, fragment).empty();
  if (called && now >= soft.rounds[fragment].called_at +
                           kAfterLastCall * IntervalOf(policy, soft, open)) {
    return true;
  }
  return std::ranges::all_of(
      WorthWaitingFor(policy, state, soft, open), [&](const std::string& name) {
        return IsSuspect(policy, soft, name, now) ||
               (called && !IsCalled(soft, fragment, name));
      });
}

}  // namespace diloco
