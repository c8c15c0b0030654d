#include "coordinator/core/deadline.h"

#include <algorithm>
#include <cmath>
#include <map>
#include <string>
#include <utility>

#include "common/base/median.h"

namespace diloco {
namespace {

constexpr absl::Duration kLongestDeadline = absl::Hours(30 * 24);
constexpr double kSlowestFactor = 1.5;
constexpr double kDeviations = 4;
constexpr double kLeastOfMedian = 1.2;
constexpr double kMostOfMedian = 2;
constexpr uint32_t kMostDoublings = 10;
constexpr double kShareForAPart = 0.25;

absl::Duration Bounded(absl::Duration length, absl::Duration least) {
  return absl::Trunc(std::clamp(length, least, kLongestDeadline),
                     absl::Milliseconds(1));
}

double Median(const std::vector<double>& values) {
  return (LowerMedian(values) + UpperMedian(values)) / 2;
}

// Returns the longest wait for an upload slot among the workers that have no
// accepted update. The coordinator causes that wait.
absl::Duration QueueDelay(const RoundContext& round) {
  // A queued worker asks again well within this time.
  constexpr absl::Duration kStillQueued = absl::Minutes(1);
  const bool has_parts = round.open().parts > 0;
  const uint32_t first = has_parts ? 0 : round.fragment;
  const uint32_t last = has_parts ? round.open().parts - 1 : round.fragment;
  const std::optional<OpenRound>& end = round.state.fragments[last].open;
  // The waits for a worker's parts add up, where they do not overlap.
  struct Waits {
    absl::Duration sum;
    Instant until = -absl::InfiniteDuration();
  };
  std::map<std::string, Waits> workers;
  absl::Duration longest;
  for (uint32_t f = first; f <= last; ++f) {
    const Soft::Round& times = round.soft.rounds[f];
    for (const auto& [name, wait] : times.queued) {
      if (end.has_value() && end->committed.contains(name)) continue;
      const Instant until =
          wait.admitted || times.arrivals.contains(name)
              ? wait.last_asked
              : std::min(round.now, wait.last_asked + kStillQueued);
      Waits& waits = workers[name];
      if (until <= waits.until) continue;
      waits = {waits.sum + until - std::max(wait.since, waits.until), until};
      longest = std::max(longest, waits.sum);
    }
  }
  return longest;
}

// A released round has admitted its members on a prediction. Beyond its
// deadline, it therefore still waits for as long as their parts keep coming.
absl::Duration TimeLeftForPart(const RoundContext& round) {
  const Instant last_close =
      std::ranges::max_element(round.soft.rounds, {}, &Soft::Round::closed_at)
          ->closed_at;
  return last_close - round.now +
         std::max(round.policy.suspect_after,
                  kShareForAPart * round.open().deadline);
}

// Workers that block cannot finish this round before they have the result of
// another fragment's round that is due earlier. From the end of that round on,
// this one gets its deadline's share for the steps between the two.
absl::Duration TimeLeftBehind(const RoundContext& round, uint32_t fragment) {
  const FragmentState& other = round.state.fragments[fragment];
  const uint64_t own_due = round.of().due_step;
  Instant ended = round.soft.rounds[fragment].closed_at;
  uint64_t due = other.due_step;
  if (other.open &&
      std::pair(due, fragment) < std::pair(own_due, round.fragment)) {
    // An extended round counts as ended, since its workers may be waiting for
    // this one.
    ended = round.soft.rounds[fragment].extended_at.value_or(round.now);
  } else if (other.open) {
    // Use the step at which the other fragment's last round was due.
    due -= std::min<uint64_t>(due, other.open->steps);
  }
  if (due > own_due) return -absl::InfiniteDuration();
  const double share = static_cast<double>(own_due - due) / round.open().steps;
  return ended + std::min(1.0, share) * round.open().deadline - round.now;
}

}  // namespace

Deadline AutoDeadline(const std::vector<double>& finishes) {
  if (finishes.empty())
    return {Deadline::kUnmeasured, Deadline::Basis::kNobodyMeasured};
  Deadline deadline = {
      {}, Deadline::Basis::kSlowest, std::ranges::max(finishes)};
  double seconds = kSlowestFactor * deadline.finish;
  if (finishes.size() > Deadline::kFewWorkers) {
    const double median = Median(finishes);
    std::vector<double> distances = finishes;
    for (double& finish : distances) finish = std::abs(finish - median);
    deadline = {{}, Deadline::Basis::kMedian, median, Median(distances)};
    seconds = std::clamp(median + kDeviations * deadline.deviation,
                         kLeastOfMedian * median, kMostOfMedian * median);
  }
  deadline.length = Bounded(absl::Seconds(seconds), Deadline::kShortest);
  deadline.raised_to_shortest = deadline.length == Deadline::kShortest;
  return deadline;
}

Deadline DeadlineFor(const RoundContext& round,
                     const std::vector<double>& finishes) {
  constexpr absl::Duration kLeast = absl::Milliseconds(1);
  const std::optional<absl::Duration>& fixed = round.rules.fixed_deadline;
  Deadline deadline =
      fixed ? Deadline{Bounded(*fixed, kLeast)} : AutoDeadline(finishes);
  if (round.of().voids == 0) return deadline;
  // An update that comes too late measures nothing, so a run whose rounds are
  // all too short would never advance.
  deadline.after_void_rounds =
      std::exp2(std::min(round.of().voids, kMostDoublings));
  const double seconds =
      deadline.after_void_rounds * absl::ToDoubleSeconds(deadline.length);
  deadline.length = Bounded(absl::Seconds(seconds), kLeast);
  return deadline;
}

void MakeRoomFor(const std::string& worker, double finish, Deadline& deadline) {
  const absl::Duration room =
      Bounded(absl::Seconds(kSlowestFactor * finish), Deadline::kShortest);
  if (deadline.basis == Deadline::Basis::kFixed || room <= deadline.length)
    return;
  deadline.length = room;
  deadline.lengthened_for.push_back(worker);
}

absl::Duration DeadlineLeft(const RoundContext& round) {
  absl::Duration left =
      round.times().deadline_from + round.open().deadline - round.now;
  if (!round.rules.fixed_deadline) left += QueueDelay(round);
  if (round.state.released.has_value())
    return std::max(left, TimeLeftForPart(round));
  if (!round.rules.workers_block || round.open().parts > 0) return left;
  for (uint32_t other = 0; other < round.state.fragments.size(); ++other) {
    if (other != round.fragment)
      left = std::max(left, TimeLeftBehind(round, other));
  }
  return left;
}

}  // namespace diloco
