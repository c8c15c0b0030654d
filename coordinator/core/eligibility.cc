#include "coordinator/core/eligibility.h"

#include <algorithm>
#include <cmath>

#include "absl/strings/str_cat.h"
#include "absl/strings/str_format.h"
#include "coordinator/core/pace.h"
#include "coordinator/core/quorum.h"
#include "coordinator/core/round_policy.h"
#include "coordinator/core/soft.h"

namespace diloco {
namespace {

constexpr absl::Duration kUnmeasuredDeadline = absl::Minutes(10);
constexpr absl::Duration kShortestDeadline = absl::Seconds(10);
constexpr absl::Duration kLongestDeadline = absl::Hours(30 * 24);
constexpr double kSlowestFactor = 1.5;
constexpr uint32_t kMostDoublings = 10;  // After as many void rounds.
constexpr size_t kFewWorkers = 3;
constexpr double kDeviations = 4;
constexpr double kLeastOfMedian = 1.2;
constexpr double kMostOfMedian = 2;
constexpr double kShareForJoiners = 0.25;
// Of the time left, for what the prediction does not know.
constexpr double kMargin = 0.1;
// Of a training step's time, an evaluation of as many tokens takes at most so
// much: it has no way back through the model.
constexpr double kEvaluationShare = 0.5;

absl::Duration Within(double seconds, absl::Duration least) {
  return WholeMilliseconds(
      std::clamp(absl::Seconds(seconds), least, kLongestDeadline));
}

double MedianOf(std::vector<double> values) {
  std::sort(values.begin(), values.end());
  const size_t half = values.size() / 2;
  return values.size() % 2 == 1 ? values[half]
                                : (values[half - 1] + values[half]) / 2;
}

// "95 s", "1.25 s".
std::string Figure(double seconds) {
  return absl::StrFormat("%.4g s", seconds);
}
std::string Figure(absl::Duration duration) {
  return Figure(absl::ToDoubleSeconds(duration));
}

AutoDeadline OfPrediction(double seconds, std::string reason) {
  const absl::Duration deadline = Within(seconds, kShortestDeadline);
  if (deadline == kShortestDeadline) {
    absl::StrAppend(&reason, ", at least ", Figure(kShortestDeadline));
  }
  return {deadline, std::move(reason)};
}

// Windows of the newest version that the worker is yet to evaluate, before it
// goes on in a round of `workers`: its open slices, or its share of an
// evaluation that opens with the round.
uint64_t WindowsToEvaluate(const Policy& policy, const State& state,
                           const std::string& worker, size_t workers) {
  const uint64_t version = ThetaVersion(state);
  uint64_t windows = 0;
  if (state.eval.has_value() && state.eval->version == version) {
    for (const EvalSlice& slice : state.eval->slices) {
      if (slice.worker == worker && !slice.loss_sum.has_value()) {
        windows += slice.windows;
      }
    }
    return windows;
  }
  if (policy.eval_every == 0 ||
      version % (policy.eval_every * state.fragments.size()) != 0 ||
      (state.evaluated_until.has_value() &&
       *state.evaluated_until >= version)) {
    return 0;
  }
  windows = policy.eval_windows;
  for (const EvalSet& set : policy.eval_sets) windows += set.windows;
  return (windows + workers - 1) / workers;
}

// With the time of its evaluation, by the tokens that windows had the last
// time. A deadline that was chosen is not for the coordinator to divide.
Pace WithEvaluation(const Policy& policy, const State& state, Pace pace,
                    uint64_t windows) {
  if (policy.deadline.has_value() || windows == 0 ||
      !state.last_eval.has_value() || policy.batch_tokens == 0) {
    return pace;
  }
  uint64_t evaluated = 0, evaluated_tokens = 0;
  for (const EvalSlice& slice : state.last_eval->slices) {
    evaluated += slice.windows;
    evaluated_tokens += slice.tokens;
  }
  if (evaluated == 0) return pace;
  const double tokens = static_cast<double>(windows) *
                        static_cast<double>(evaluated_tokens) /
                        static_cast<double>(evaluated);
  pace.evaluation = kEvaluationShare * pace.step * tokens /
                    static_cast<double>(policy.batch_tokens);
  return pace;
}

// The worker's newest word on what it holds; the second one unless it is old.
const WindowReport* NewestReport(const Soft& soft, uint32_t fragment,
                                 const std::string& worker) {
  const auto found = soft.workers.find(worker);
  if (found == soft.workers.end()) return nullptr;
  const auto window = found->second.windows.find(fragment);
  return window == found->second.windows.end() ? nullptr : &window->second;
}
const WindowReport* FreshReport(const Policy& policy, const Soft& soft,
                                uint32_t fragment, const std::string& worker,
                                Instant now) {
  const WindowReport* report = NewestReport(soft, fragment, worker);
  return report != nullptr &&
                 now - soft.workers.at(worker).windows_at < policy.suspect_after
             ? report
             : nullptr;
}

// Newest round of which the worker's update was judged.
uint64_t SettledRound(const FragmentState& of, const std::string& worker) {
  uint64_t round = 0;
  const auto look = [&](const auto& verdicts) {
    const auto found = verdicts.find(worker);
    if (found != verdicts.end()) round = std::max(round, found->second.round);
  };
  look(of.last_committed);
  look(of.last_refused);
  if (of.open.has_value()) {
    look(of.open->committed);
    look(of.open->refused);
  }
  return round;
}

}  // namespace

uint32_t StepsHeld(const State& state, const Soft& soft, uint32_t fragment,
                   const std::string& worker) {
  const WindowReport* report = NewestReport(soft, fragment, worker);
  return report == nullptr ||
                 report->round <=
                     SettledRound(state.fragments[fragment], worker)
             ? 0
             : report->steps;
}

namespace {

// The rest of a window of `whole` steps; a full one is handed in at once.
Seat RestOfWindow(const std::string& worker, uint32_t whole, uint32_t held) {
  return {worker, whole > held ? whole - held : 1, whole, held};
}

// A worker for which the deadline is too early.
struct Beyond {
  Seat seat;
  double finish = 0;
  std::string reason;
};

Beyond BeyondDeadline(Seat seat, const Pace& pace, absl::Duration deadline) {
  const double finish = pace.Finish(seat.steps);
  std::string reason = absl::StrCat(
      "at ", Figure(pace.step), " a step it would finish its window in ",
      Figure(finish),
      pace.evaluation > 0
          ? absl::StrCat(", ", Figure(pace.evaluation), " of it evaluating")
          : "",
      ", after the deadline of ", Figure(deadline));
  return {std::move(seat), finish, std::move(reason)};
}

// A worker that needs longer for `steps` is too slow for whole windows in the
// open round, whose own deadline may be longer for others.
absl::Duration SlowFrom(const Policy& policy, const Soft& soft,
                        const OpenRound& open, const std::string& worker,
                        uint32_t steps) {
  if (policy.deadline.has_value()) return *policy.deadline;
  std::vector<double> finishes = {PaceOf(soft, worker).Finish(steps)};
  for (const auto& [name, lease] : open.leases) {
    const Pace pace = PaceOf(soft, name);
    if (pace.measured()) finishes.push_back(pace.Finish(steps));
  }
  return AutoDeadlineOf(std::move(finishes)).deadline;
}

// As RoundSteps, for workers that make different numbers of them.
uint32_t StepsBySpeed(const Policy& policy, const State& state,
                      const Soft& soft, uint32_t fragment,
                      const std::vector<std::string>& workers, uint64_t round) {
  const uint32_t whole = StepsOfRound(policy, state, fragment, round);
  double all = 0;
  const Shares shares(policy, soft, workers, whole);
  for (const std::string& name : workers) all += shares.Of(name);
  const uint64_t folded = state.fragments[fragment].folded_tokens;
  const double left = policy.train_tokens > folded
                          ? static_cast<double>(policy.train_tokens - folded)
                          : 0;
  const double needed = std::ceil(
      left * whole /
      (all * static_cast<double>(std::max<uint64_t>(1, policy.batch_tokens))));
  return static_cast<uint32_t>(
      std::clamp(needed, 1.0, static_cast<double>(whole)));
}

// A worker that is ready for the round.
struct Participant {
  std::string name;
  Pace pace;
  uint32_t steps = 0;    // A whole window's.
  uint32_t held = 0;     // In its window already.
  bool missed = false;   // The last rounds closed without it.
  bool rejoins = false;  // So, but it gets a lease like the others.
};

// Predicted, in seconds from the round's start.
struct Outlook {
  double deadline = 0;
  double all = 0;     // Whoever makes a whole window in time is through.
  double quorum = 0;  // So many are through as the round closes with.
  double close = 0;   // That, and the grace after it.
  // Of the run. It waits for all, and what is in windows after it is lost.
  bool last = false;
};

Outlook OutlookOf(const Policy& policy, absl::Duration deadline,
                  std::vector<double> finishes, size_t workers, bool last) {
  Outlook outlook;
  outlook.last = last;
  outlook.deadline = absl::ToDoubleSeconds(deadline);
  outlook.all = outlook.quorum = outlook.close = outlook.deadline;
  std::sort(finishes.begin(), finishes.end());
  const auto slow =
      std::upper_bound(finishes.begin(), finishes.end(), outlook.deadline);
  if (slow == finishes.begin()) return outlook;
  outlook.all = outlook.quorum = outlook.close = *std::prev(slow);
  if (HasQuorum(policy)) {
    // Where unfinished work is lost slow workers do not fill it.
    const auto end = CountsWhenLate(policy.late) ? finishes.end() : slow;
    const size_t quorum =
        std::clamp<size_t>(QuorumOf(policy, workers), 1,
                           static_cast<size_t>(end - finishes.begin()));
    outlook.quorum = std::min(outlook.deadline, finishes[quorum - 1]);
    outlook.close = std::min(
        outlook.deadline, outlook.quorum + absl::ToDoubleSeconds(policy.grace) +
                              policy.grace_share * outlook.quorum);
  }
  return outlook;
}

// For one that can make a whole window before the round closes.
Seat SeatInTime(const Policy& policy, const Participant& worker,
                const Outlook& outlook) {
  Seat seat{worker.name, worker.steps};
  if (!CountsWhenLate(policy.late)) return seat;
  if (worker.missed && !worker.rejoins) {
    // Every round may close before it is through: it finishes the window that
    // it is in, or it would never hand one in.
    seat = RestOfWindow(worker.name, worker.steps, worker.held);
    // Who would be through with it long before the others trains on. But once
    // only: if it missed again, its upload takes longer than is known.
    if (worker.pace.measured() && !KeepsOldBase(policy.late) &&
        worker.held <= worker.steps) {
      const uint32_t fit = StepsThatFit((1 - kMargin) * outlook.quorum,
                                        worker.pace, worker.steps);
      if (fit > seat.steps) {
        seat = {worker.name, fit, worker.held + fit, worker.held};
      }
    }
  }
  // The others do not wait for more.
  if (HasQuorum(policy) && outlook.last && worker.pace.measured()) {
    seat.steps = std::min(
        seat.steps, StepsUntil(outlook.quorum, worker.pace, worker.steps));
  }
  return seat;
}

// For another one: nobody waits for it longer than for those who make all.
Seat SeatOfSlow(const Policy& policy, const Participant& worker,
                const Outlook& outlook) {
  const auto until = [&](double finish) {
    return std::max(
        1u, StepsThatFit((1 - kMargin) * finish, worker.pace, worker.steps));
  };
  if (!CountsWhenLate(policy.late)) {
    return {worker.name, until(outlook.last ? outlook.all : outlook.close)};
  }
  Seat seat = RestOfWindow(worker.name, worker.steps, worker.held);
  if (outlook.last) seat.steps = std::min(seat.steps, until(outlook.all));
  return seat;
}

AutoDeadline DeadlineOf(const Policy& policy, const FragmentState& of,
                        const std::vector<double>& finishes) {
  AutoDeadline result =
      policy.deadline.has_value()
          ? AutoDeadline{WholeMilliseconds(std::clamp(*policy.deadline,
                                                      absl::Milliseconds(1),
                                                      kLongestDeadline)),
                         "sync.deadline"}
          : AutoDeadlineOf(finishes);
  // Nothing new is measured of updates that come too late, and a run whose
  // rounds are all too short would not move.
  if (of.voids > 0) {
    const double longer = std::exp2(std::min(of.voids, kMostDoublings));
    result.deadline = Within(longer * absl::ToDoubleSeconds(result.deadline),
                             absl::Milliseconds(1));
    absl::StrAppend(&result.reason, ", ", longer,
                    " times that after void rounds");
  }
  return result;
}

// Those for whom the deadline is too early take part only where too few would
// remain, the fastest first; an automatic deadline makes room for them.
void SeatBeyondDeadline(const Policy& policy, size_t workers,
                        std::vector<Beyond> beyond, RoundPlan& plan) {
  std::stable_sort(
      beyond.begin(), beyond.end(),
      [](const Beyond& a, const Beyond& b) { return a.finish < b.finish; });
  const size_t keep = std::max<size_t>(policy.min_updates, (workers + 1) / 2);
  for (Beyond& slow : beyond) {
    if (plan.seats.size() >= keep) {
      plan.skipped.push_back({slow.seat.worker, std::move(slow.reason)});
      continue;
    }
    if (!policy.deadline.has_value()) {
      const absl::Duration room =
          Within(kSlowestFactor * slow.finish, kShortestDeadline);
      if (room > plan.deadline) {
        plan.deadline = room;
        absl::StrAppend(&plan.deadline_reason, ", longer for ",
                        slow.seat.worker);
      }
    }
    plan.seats.push_back(std::move(slow.seat));
  }
}

RoundPlan PlanOfSteps(const Policy& policy, const State& state,
                      const Soft& soft, uint32_t fragment,
                      const std::vector<std::string>& workers, uint64_t round,
                      uint32_t steps) {
  const FragmentState& of = state.fragments[fragment];
  const Shares shares(policy, soft, workers, steps);
  std::vector<Participant> candidates;
  std::vector<double> finishes, measured;
  uint64_t tokens = 0;
  bool evaluating = false;
  for (const std::string& name : workers) {
    const uint64_t windows =
        WindowsToEvaluate(policy, state, name, workers.size());
    const auto window = of.windows.find(name);
    const uint64_t carried =
        CountsWhenLate(policy.late) && window != of.windows.end()
            ? window->second.carried_tokens
            : 0;
    const Participant& worker = candidates.emplace_back(Participant{
        name, WithEvaluation(policy, state, PaceOf(soft, name), windows),
        shares.Of(name), StepsHeld(state, soft, fragment, name), carried > 0,
        // One miss is an accident. After more, its update may need the whole
        // round to arrive.
        FitsLeases(policy) &&
            carried < 2 * uint64_t{shares.Of(name)} * policy.batch_tokens});
    if (worker.pace.measured()) {
      finishes.push_back(worker.pace.Finish(worker.steps));
      measured.push_back(std::max(finishes.back(),
                                  worker.steps * worker.pace.step +
                                      soft.workers.at(name).overhead_seconds));
    }
    tokens += policy.batch_tokens *
              (uint64_t{worker.steps} + (worker.missed ? worker.held : 0));
    evaluating = evaluating || windows > 0;
  }
  RoundPlan plan;
  AutoDeadline deadline = DeadlineOf(policy, of, finishes);
  if (AutoDeadline longer = DeadlineOf(policy, of, measured);
      longer.deadline > deadline.deadline) {
    deadline = {longer.deadline,
                longer.reason + ", measured from lease to commit"};
  }
  plan.deadline = deadline.deadline;
  plan.deadline_reason = std::move(deadline.reason);
  if (!policy.deadline.has_value() && evaluating &&
      state.last_eval.has_value()) {
    absl::StrAppend(&plan.deadline_reason, ", evaluation included");
  }
  const Outlook outlook =
      OutlookOf(policy, plan.deadline, finishes, workers.size(),
                StopsWith(policy, state, fragment, round) ||
                    of.folded_tokens + tokens >= policy.train_tokens);
  // Where unfinished work is lost nobody begins more than it can finish.
  const double in_time = CountsWhenLate(policy.late) || outlook.last
                             ? outlook.deadline
                             : outlook.close;
  std::vector<Beyond> beyond;
  for (const Participant& worker : candidates) {
    if (!worker.pace.measured() ||
        worker.pace.Finish(worker.steps) <= in_time) {
      plan.seats.push_back(SeatInTime(policy, worker, outlook));
      continue;
    }
    Seat seat = SeatOfSlow(policy, worker, outlook);
    if (worker.pace.Finish(seat.steps) <= outlook.deadline) {
      plan.seats.push_back(std::move(seat));
    } else {
      beyond.push_back(
          BeyondDeadline(std::move(seat), worker.pace, plan.deadline));
    }
  }
  SeatBeyondDeadline(policy, workers.size(), std::move(beyond), plan);
  std::sort(plan.seats.begin(), plan.seats.end(),
            [](const Seat& a, const Seat& b) { return a.worker < b.worker; });
  if (policy.deadline.has_value() || plan.deadline >= kUnmeasuredDeadline) {
    return plan;
  }
  if (finishes.size() < workers.size()) {
    // It may be slower than all that were measured.
    plan.deadline = kUnmeasuredDeadline;
    plan.deadline_reason = "10 min while not every worker is measured";
  } else if (evaluating && !state.last_eval.has_value()) {
    plan.deadline = kUnmeasuredDeadline;
    plan.deadline_reason = "10 min while no evaluation is complete";
  }
  return plan;
}

}  // namespace

AutoDeadline AutoDeadlineOf(std::vector<double> finishes) {
  if (finishes.empty()) return {kUnmeasuredDeadline, "nobody is measured yet"};
  if (finishes.size() <= kFewWorkers) {
    const double slowest = *std::max_element(finishes.begin(), finishes.end());
    return OfPrediction(kSlowestFactor * slowest,
                        absl::StrCat("1.5 x the slowest predicted finish of ",
                                     Figure(slowest)));
  }
  const double median = MedianOf(finishes);
  std::vector<double> distances;
  for (const double finish : finishes) {
    distances.push_back(std::abs(finish - median));
  }
  const double mad = MedianOf(std::move(distances));
  const double seconds =
      std::clamp(median + kDeviations * mad, kLeastOfMedian * median,
                 kMostOfMedian * median);
  return OfPrediction(
      seconds, absl::StrCat("median predicted finish of ", Figure(median),
                            " + 4 MAD of ", Figure(mad),
                            ", within 1.2 to 2 x the median"));
}

RoundPlan PlanRound(const Policy& policy, const State& state, const Soft& soft,
                    uint32_t fragment, const std::vector<std::string>& workers,
                    uint64_t round) {
  if (policy.steps_by_speed || FitsLeases(policy)) {
    return PlanOfSteps(
        policy, state, soft, fragment, workers, round,
        StepsBySpeed(policy, state, soft, fragment, workers, round));
  }
  const uint32_t steps =
      RoundSteps(policy, state, fragment, round, workers.size());
  RoundPlan plan =
      PlanOfSteps(policy, state, soft, fragment, workers, round, steps);
  // At the end of the run fewer workers make more steps.
  const uint32_t more =
      RoundSteps(policy, state, fragment, round, plan.seats.size());
  if (more != steps) {
    plan = PlanOfSteps(policy, state, soft, fragment, workers, round, more);
  }
  return plan;
}

absl::Duration TimeLeft(const Policy& policy, const State& state,
                        const Soft& soft, uint32_t fragment, Instant now) {
  const OpenRound& open = *state.fragments[fragment].open;
  const absl::Duration until_deadline = std::max(
      absl::ZeroDuration(), DeadlineLeft(policy, state, soft, fragment, now));
  const std::vector<std::string> waited = WaitedFor(state, open);
  if (waited.empty()) return until_deadline;  // It lacks updates.
  std::vector<absl::Duration> finishes;
  for (const std::string& name : waited) {
    Pace pace = WithEvaluation(
        policy, state, PaceOf(soft, name),
        WindowsToEvaluate(policy, state, name, open.leases.size()));
    if (!pace.measured()) return until_deadline;
    const uint32_t steps = open.leases.at(name).steps;
    const WindowReport* report = FreshReport(policy, soft, fragment, name, now);
    absl::Duration left = absl::Seconds(pace.Finish(steps));
    if (report != nullptr && report->round == open.round) {
      pace.download = 0;  // It is at its steps.
      left = absl::Seconds(
          pace.Finish(steps - std::min(steps, report->leased_steps)));
      left -= now - soft.workers.at(name).windows_at;
    } else {
      left -= now - RoundTimes(soft, fragment).started_at;
    }
    finishes.push_back(std::max(absl::ZeroDuration(), left));
  }
  std::sort(finishes.begin(), finishes.end());
  const std::optional<size_t> missing = QuorumMissing(policy, state, fragment);
  if (!missing.has_value()) return std::min(until_deadline, finishes.back());
  if (const std::optional<Instant> ends =
          GraceEnds(policy, state, soft, fragment)) {
    return std::min(until_deadline,
                    std::max(absl::ZeroDuration(), *ends - now));
  }
  return std::min(until_deadline,
                  finishes[std::min(*missing, finishes.size()) - 1]);
}

std::optional<LateSeat> LateSeatFor(const Policy& policy, const State& state,
                                    const Soft& soft, uint32_t fragment,
                                    const std::string& worker, Instant now) {
  const FragmentState& of = state.fragments[fragment];
  const OpenRound& open = *of.open;
  Pace pace = PaceOf(soft, worker);
  if (!pace.measured()) return std::nullopt;
  std::vector<std::string> workers = {worker};
  for (const auto& [name, lease] : open.leases) workers.push_back(name);
  const uint32_t steps =
      Shares(policy, soft, workers,
             RoundSteps(policy, state, fragment, open.round, workers.size()))
          .Of(worker);
  if (CountsWhenLate(policy.late) &&
      absl::Seconds(pace.Finish(steps)) >
          SlowFrom(policy, soft, open, worker, steps)) {
    pace.download = 0;  // It goes on with what it holds.
    LateSeat late;
    late.seat =
        RestOfWindow(worker, steps, StepsHeld(state, soft, fragment, worker));
    const double left =
        absl::ToDoubleSeconds(TimeLeft(policy, state, soft, fragment, now));
    // Nothing is uploaded in the middle of a window.
    late.seat.in_round =
        std::max(1u, StepsThatFit(left + pace.upload, pace, late.seat.steps));
    late.reason =
        absl::StrCat("continues its interval, ", late.seat.steps, " of ", steps,
                     " steps left, ", Figure(pace.Finish(late.seat.steps)),
                     " at ", Figure(pace.step), " a step");
    return late;
  }
  const WindowReport* report = FreshReport(policy, soft, fragment, worker, now);
  if (report == nullptr) return std::nullopt;
  const bool on_old_base = KeepsOldBase(policy.late) &&
                           report->version < open.base_version &&
                           report->digest.has_value() && report->steps > 0;
  if (!on_old_base &&
      (report->version != open.base_version || report->digest != of.digest)) {
    return std::nullopt;
  }
  pace.download = 0;
  if (pace.upload <= 0) {
    for (const auto& [name, lease] : open.leases) {
      pace.upload = std::max(pace.upload, PaceOf(soft, name).upload);
    }
  }
  const absl::Duration left = TimeLeft(policy, state, soft, fragment, now);
  const absl::Duration whole =
      left + (now - RoundTimes(soft, fragment).started_at);
  if (left < kShareForJoiners * whole) return std::nullopt;
  LateSeat late;
  late.seat.worker = worker;
  late.seat.steps =
      StepsThatFit((1 - kMargin) * absl::ToDoubleSeconds(left), pace, steps);
  if (late.seat.steps == 0) return std::nullopt;
  late.reason =
      absl::StrCat("comes in mid-round, ", late.seat.steps, " of ", steps,
                   " steps fit into the ", Figure(left), " left");
  return late;
}

}  // namespace diloco
