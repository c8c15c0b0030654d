#include "coordinator/core/quorum.h"

#include <algorithm>

#include "coordinator/core/eligibility.h"
#include "coordinator/core/leases.h"
#include "coordinator/core/pace.h"

namespace diloco {
namespace {

// A round waits at most this share of an interval for answers to its last call.
constexpr double kAfterLastCall = 0.25;

// The updates that start the grace, and the numbers that it waits for.
struct Tally {
  std::vector<std::string> starters;
  size_t starters_needed = 0;
  size_t needed = 0;  // The number of updates needed, of any length.

  size_t Missing(const OpenRound& open) const {
    return std::max(
        starters_needed - std::min(starters_needed, starters.size()),
        needed - std::min(needed, open.committed.size()));
  }
};

Tally TallyOf(const RoundContext& round, size_t quorum, size_t least) {
  const OpenRound& open = round.open();
  Tally tally;
  size_t expected = 0;
  for (const auto& [name, lease] : open.leases) {
    const bool shortened = lease.steps < open.steps && !round.rules.by_speed;
    if (open.late.contains(name) || lease.window_steps > 0 || shortened)
      continue;
    const auto update = open.committed.find(name);
    if (update == open.committed.end()) {
      expected +=
          round.state.workers.at(name).membership == Membership::kActive &&
          !open.refused.contains(name);
    } else if (2 * uint64_t{update->second.value.steps} >= lease.steps) {
      // A worker that submits earlier is leaving, and sets no pace.
      tally.starters.push_back(name);
    }
  }
  tally.starters_needed = std::min(quorum, tally.starters.size() + expected);
  tally.needed = std::max(least, round.rules.keeps_late_work ? quorum : 0);
  return tally;
}

std::optional<Tally> TallyOfQuorum(const RoundContext& round) {
  if (!round.rules.has_quorum || IsLastRound(round)) return std::nullopt;
  const size_t leased = round.open().leases.size() - round.open().late.size();
  return TallyOf(round, round.rules.QuorumOf(leased), round.rules.min_updates);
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

std::optional<Instant> GraceEndsOf(const RoundContext& round,
                                   const Tally& tally) {
  if (tally.Missing(round.open()) > 0) return std::nullopt;
  std::vector<std::string> all;
  all.reserve(round.open().committed.size());
  for (const auto& [name, update] : round.open().committed) all.push_back(name);
  const Instant in =
      std::max(NthArrival(round.times(), tally.starters, tally.starters_needed),
               NthArrival(round.times(), all, tally.needed));
  return in + round.rules.GraceAfter(in - round.times().started_at);
}

double TimeOfLease(const RoundContext& round, const std::string& worker) {
  return PaceOf(round, worker, Situation::kTraining)
      .Finish(round.open().leases.at(worker).steps);
}

// Returns how long an interval takes for those who have submitted. The round's
// own age is no measure, since it may have opened in mid-interval.
absl::Duration IntervalOf(const RoundContext& round) {
  double seconds = 0;
  for (const auto& [name, update] : round.open().committed)
    seconds = std::max(seconds, TimeOfLease(round, name));
  return absl::Seconds(seconds);
}

// Returns the awaited workers that are predicted to answer a last call in time.
std::vector<std::string> WorthWaitingFor(const RoundContext& round) {
  const absl::Duration interval = IntervalOf(round);
  const absl::Duration patience = kAfterLastCall * interval;
  std::vector<std::string> workers = WaitedFor(round.state, round.open());
  std::erase_if(workers, [&](const std::string& name) {
    const Pace pace = PaceOf(round.soft, name);
    // One that catches up submits as soon as it can anyway.
    if (!pace.measured() || round.open().leases.at(name).window_steps > 0)
      return true;
    const bool nearly_done = absl::Seconds(TimeOfLease(round, name)) <=
                             round.rules.SimilarUntil(interval) + patience;
    const bool answers = round.rules.fits_leases &&
                         absl::Seconds(pace.step + pace.upload) <= patience;
    return !nearly_done && !answers;
  });
  return workers;
}

// Returns whether the fastest worker has submitted its whole lease, has taken
// its overlapped steps, and has been idle for a while since.
bool FastestIsIdle(const RoundContext& round) {
  double step = 0;
  for (const auto& [name, lease] : round.open().leases) {
    const Pace pace = PaceOf(round.soft, name);
    const bool takes_part =
        round.open().committed.contains(name) ||
        (!round.open().late.contains(name) &&
         round.state.workers.at(name).membership == Membership::kActive);
    if (takes_part && pace.measured() && (step == 0 || pace.step < step))
      step = pace.step;
  }
  // The measured speed of a worker that has slowed down may be out of date, so
  // any worker that was about as fast counts.
  return std::ranges::any_of(round.open().committed, [&](const auto& entry) {
    const auto& [name, update] = entry;
    const Lease& lease = round.open().leases.at(name);
    const Pace pace = PaceOf(round.soft, name);
    if (pace.step > 2 * step || update.value.steps < lease.steps) return false;
    const absl::Duration interval = absl::Seconds(round.open().steps * step);
    // A worker that catches up submits early, and says nothing about the pace.
    const Instant idle = std::max(round.times().started_at + interval,
                                  NthArrival(round.times(), {name}, 1) +
                                      absl::Seconds(lease.overlap * pace.step));
    return round.now >= idle + std::max(RoundRules::kSimilar * interval,
                                        RoundRules::kNegligibleWait);
  });
}

}  // namespace

std::optional<size_t> QuorumMissing(const RoundContext& round) {
  const std::optional<Tally> tally = TallyOfQuorum(round);
  if (!tally.has_value()) return std::nullopt;
  return tally->Missing(round.open());
}

std::optional<Instant> GraceEnds(const RoundContext& round) {
  const std::optional<Tally> tally = TallyOfQuorum(round);
  return tally.has_value() ? GraceEndsOf(round, *tally) : std::nullopt;
}

std::vector<std::string> WhomToCall(const RoundContext& round) {
  if (round.open().committed.empty() || !round.times().called.empty())
    return {};
  if (round.rules.keeps_pace) {
    if (IsLastRound(round) || !FastestIsIdle(round)) return {};
    return WaitedFor(round.state, round.open());
  }
  std::optional<Instant> due;
  if (round.rules.workers_block) {
    due = GraceEnds(round);
    // Similar workers get the time to finish all their steps.
    if (due.has_value()) *due += RoundRules::kSimilar * IntervalOf(round);
  } else if (!IsLastRound(round)) {
    due = GraceEndsOf(round, TallyOf(round, /*quorum=*/1, /*least=*/1));
  }
  if (!due.has_value() || round.now < *due) return {};
  return WorthWaitingFor(round);
}

bool IsCalled(const RoundContext& round, const std::string& worker) {
  const uint32_t first = round.open().parts > 0 ? 0 : round.fragment;
  return std::ranges::binary_search(round.soft.rounds[first].called, worker);
}

bool QuorumCloses(const RoundContext& round) {
  const std::optional<Instant> ends = GraceEnds(round);
  if (!ends.has_value() || round.now < *ends) return false;
  const bool called = !round.times().called.empty();
  if (called &&
      round.now >= round.times().called_at + kAfterLastCall * IntervalOf(round))
    return true;
  return std::ranges::all_of(
      WorthWaitingFor(round), [&](const std::string& name) {
        return IsSuspect(round.policy, round.soft, name, round.now) ||
               (called && !IsCalled(round, name));
      });
}

}  // namespace diloco
