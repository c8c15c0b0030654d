#include "coordinator/core/round_plan.h"

#include <algorithm>
#include <cmath>
#include <utility>

#include "coordinator/core/eligibility.h"
#include "coordinator/core/quorum.h"
#include "coordinator/core/shares.h"

namespace diloco {
namespace {

// A shortened lease leaves this share of its time for errors of prediction.
constexpr double kMargin = 0.1;
// A worker joins in mid-round only while this share of the round is left.
constexpr double kShareForJoiners = 0.25;
// The approximate number of rounds whose steps a worker submits together if it
// cannot keep pace.
constexpr double kRoundsOfStraggler = 4;

struct Participant {
  std::string name;
  Pace pace, steady, entering;  // See Situation.
  uint32_t steps = 0;           // The worker's share of the round's steps.
  uint32_t held = 0;            // Steps taken and not yet submitted.
  bool evaluates = false;
  bool missed = false;  // The last round closed without its update.
  // The worker must submit the interval that it is in, or it could miss every
  // round.
  bool catches_up = false;
};

// Holds predicted times, in seconds from the round's opening.
struct Forecast {
  double deadline = 0;
  double all = 0;     // All workers that can meet the deadline have finished.
  double quorum = 0;  // The quorum has arrived.
  double close = 0;   // The grace period is over too.
  // The run's last round waits for all, because unsubmitted work is then lost.
  bool last = false;
};

std::vector<Participant> Participants(const RoundContext& round,
                                      const std::vector<std::string>& workers,
                                      uint32_t steps) {
  const Shares shares(round, workers, steps);
  std::vector<Participant> all;
  for (const std::string& name : workers) {
    const uint64_t carried = round.rules.keeps_late_work
                                 ? round.of().WindowOf(name).carried_tokens
                                 : 0;
    // Where leases are fitted, one miss is an accident. After a second, the
    // worker's update may need the whole round to arrive.
    const bool forgiven =
        round.rules.fits_leases &&
        carried < 2 * uint64_t{shares.Of(name)} * round.policy.batch_tokens;
    all.push_back(
        {.name = name,
         .pace = PaceOf(round, name, Situation::kLatest, workers.size()),
         .steady = PaceOf(round, name, Situation::kSteady, workers.size()),
         .entering = PaceOf(round, name, Situation::kEntering, workers.size()),
         .steps = shares.Of(name),
         .held = StepsHeld(round.state, round.soft, round.fragment, name),
         .evaluates = SequencesToEvaluate(round, name, workers.size()) > 0,
         .missed = carried > 0,
         .catches_up = carried > 0 && !forgiven});
  }
  return all;
}

// Returns the deadline for the predicted finishes, or the one for the overheads
// that were measured from lease to commit if that is longer.
Deadline ChooseDeadline(const RoundContext& round,
                        const std::vector<Participant>& all) {
  std::vector<double> predicted, measured;
  for (const Participant& worker : all) {
    if (!worker.pace.measured()) continue;
    const double overhead = round.soft.workers.at(worker.name).overhead_seconds;
    predicted.push_back(worker.pace.Finish(worker.steps));
    measured.push_back(
        std::max(predicted.back(), worker.steps * worker.pace.step + overhead));
  }
  Deadline deadline = DeadlineFor(round, predicted);
  if (Deadline longer = DeadlineFor(round, measured);
      longer.length > deadline.length) {
    deadline = std::move(longer);
    deadline.from_overheads = true;
  }
  deadline.with_evaluation = !round.rules.fixed_deadline &&
                             round.state.last_eval &&
                             std::ranges::any_of(all, &Participant::evaluates);
  return deadline;
}

// An automatic deadline is at least ten minutes while something is unmeasured.
void AllowForUnmeasured(const RoundContext& round,
                        const std::vector<Participant>& all,
                        Deadline& deadline) {
  if (round.rules.fixed_deadline || deadline.length >= Deadline::kUnmeasured)
    return;
  if (!std::ranges::all_of(all, &Pace::measured, &Participant::pace)) {
    deadline = {Deadline::kUnmeasured, Deadline::Basis::kSomeUnmeasured};
  } else if (!round.state.last_eval &&
             std::ranges::any_of(all, &Participant::evaluates)) {
    deadline = {Deadline::kUnmeasured, Deadline::Basis::kEvaluationUnmeasured};
  }
}

Forecast Predict(const RoundContext& round, const std::vector<Participant>& all,
                 absl::Duration length) {
  std::vector<double> finishes;
  uint64_t steps = 0;
  for (const Participant& worker : all) {
    if (worker.pace.measured())
      finishes.push_back(worker.pace.Finish(worker.steps));
    steps += uint64_t{worker.steps} + (worker.missed ? worker.held : 0);
  }
  const bool last = StopsWith(round, round.last_round() + 1) ||
                    steps * round.policy.batch_tokens >= TokensLeft(round);
  const double deadline = absl::ToDoubleSeconds(length);
  std::ranges::sort(finishes);
  const auto in_time = static_cast<size_t>(
      std::ranges::upper_bound(finishes, deadline) - finishes.begin());
  const double slowest = in_time == 0 ? deadline : finishes[in_time - 1];
  if (in_time == 0 || !round.rules.has_quorum)
    return {deadline, slowest, slowest, slowest, last};
  // Where late work is lost, stragglers do not fill the quorum.
  const size_t able = round.rules.keeps_late_work ? finishes.size() : in_time;
  const size_t count =
      std::clamp<size_t>(round.rules.QuorumOf(all.size()), 1, able);
  const double quorum = std::min(deadline, finishes[count - 1]);
  const double close =
      quorum +
      absl::ToDoubleSeconds(round.rules.GraceAfter(absl::Seconds(quorum)));
  return {deadline, slowest, quorum, std::min(deadline, close), last};
}

// A worker that holds a whole interval already submits it after one more step.
Assignment RestOfInterval(const std::string& worker, uint32_t interval,
                          uint32_t held) {
  return {worker, interval > held ? interval - held : 1, interval, held};
}

uint32_t StepsWithin(double seconds, const Pace& pace, uint32_t most) {
  return StepsThatFit((1 - kMargin) * seconds, pace, most);
}

Assignment AssignPunctual(const RoundRules& rules, const Participant& worker,
                          const Forecast& forecast) {
  Assignment assignment = {worker.name, worker.steps};
  if (!rules.keeps_late_work) return assignment;
  if (worker.catches_up) {
    assignment = RestOfInterval(worker.name, worker.steps, worker.held);
    // A worker that would finish long before the quorum (without one, the
    // slowest punctual worker) gets the steps that fit until then. One that
    // holds more than an interval has missed two rounds, so its upload is
    // slower than measured, and it submits after one step.
    if (worker.pace.measured() && !rules.late_work_keeps_base &&
        worker.held <= worker.steps) {
      const uint32_t fit =
          StepsWithin(forecast.quorum, worker.pace, worker.steps);
      if (fit > assignment.steps)
        assignment = {worker.name, fit, worker.held + fit, worker.held};
    }
  }
  // The last round waits for everyone, so nobody trains longer than the quorum.
  if (rules.has_quorum && forecast.last && worker.pace.measured()) {
    assignment.steps =
        std::min(assignment.steps,
                 StepsUntil(forecast.quorum, worker.pace, worker.steps));
  }
  return assignment;
}

Assignment AssignSlow(const RoundRules& rules, const Participant& worker,
                      const Forecast& forecast) {
  const uint32_t fit =
      std::max(1U, StepsWithin(forecast.last ? forecast.all : forecast.close,
                               worker.pace, worker.steps));
  if (!rules.keeps_late_work) return {worker.name, fit};
  Assignment rest = RestOfInterval(worker.name, worker.steps, worker.held);
  if (forecast.last) rest.steps = std::min(rest.steps, fit);
  return rest;
}

// Stragglers get a lease, the fastest first, only until the round has half of
// the workers and sync.min_updates. A round that keeps pace needs no half.
void AddStragglers(const RoundRules& rules, size_t workers,
                   std::vector<Straggler> stragglers, RoundPlan& plan) {
  std::ranges::stable_sort(stragglers, {}, &Straggler::finish);
  const size_t needed =
      std::max(rules.min_updates, rules.keeps_pace ? 1 : (workers + 1) / 2);
  for (Straggler& straggler : stragglers) {
    if (plan.assignments.size() >= needed) {
      plan.skipped.push_back(std::move(straggler));
      continue;
    }
    MakeRoomFor(straggler.assignment.worker, straggler.finish(), plan.deadline);
    plan.assignments.push_back(std::move(straggler.assignment));
  }
}

// Returns whether the worker can submit every `limit` seconds. A thin link is
// no obstacle if the overlap can hide it.
bool IsPunctual(const RoundContext& round, const Participant& worker,
                double limit) {
  const Pace& pace = worker.steady;
  return !pace.measured() || pace.Finish(worker.steps) <= limit ||
         (round.rules.keeps_pace && !round.rules.fixed_deadline);
}

// The overlap may not hide a punctual worker's sync yet, as in its first round.
void MakeRoomToEnter(const RoundContext& round, const Participant& worker,
                     Deadline& deadline) {
  const double finish = worker.entering.Finish(std::max<uint64_t>(
      worker.steps, round.of().WindowOf(worker.name).overlapped_steps));
  if (finish > absl::ToDoubleSeconds(deadline.length))
    MakeRoomFor(worker.name, finish, deadline);
}

RoundPlan PlanOfSteps(const RoundContext& round,
                      const std::vector<std::string>& workers, uint32_t steps) {
  std::vector<Participant> all;
  std::vector<Straggler> stragglers;
  for (Participant& worker : Participants(round, workers, steps)) {
    if (worker.steps > 0) {
      all.push_back(std::move(worker));
    } else {
      stragglers.push_back({{worker.name, 1},
                            PaceOf(round, worker.name, Situation::kSteady),
                            std::nullopt});
    }
  }
  RoundPlan plan;
  plan.deadline = ChooseDeadline(round, all);
  const Forecast forecast = Predict(round, all, plan.deadline.length);
  // Where late work is lost, nobody begins more than the round will wait for.
  const double limit = round.rules.keeps_late_work || forecast.last
                           ? forecast.deadline
                           : forecast.close;
  const absl::Duration usual = plan.deadline.length;
  for (const Participant& worker : all) {
    if (IsPunctual(round, worker, limit)) {
      MakeRoomToEnter(round, worker, plan.deadline);
      plan.assignments.push_back(AssignPunctual(round.rules, worker, forecast));
    } else if (Assignment less = AssignSlow(round.rules, worker, forecast);
               worker.pace.Finish(less.steps) <= forecast.deadline) {
      plan.assignments.push_back(std::move(less));
    } else {
      stragglers.push_back({std::move(less), worker.pace, usual});
    }
  }
  AddStragglers(round.rules, workers.size(), std::move(stragglers), plan);
  std::ranges::sort(plan.assignments, {}, &Assignment::worker);
  AllowForUnmeasured(round, all, plan.deadline);
  return plan;
}

// Does what StepsToEnd does, for workers that take unequal shares of the steps.
uint32_t UnequalStepsToEnd(const RoundContext& round, uint64_t number,
                           const std::vector<std::string>& workers) {
  const uint32_t whole = StepsOfRound(round, number);
  const auto tokens_of = [&](uint32_t steps) {
    const Shares shares(round, workers, steps);
    uint64_t all = 0;
    for (const std::string& name : workers) all += shares.Of(name);
    return static_cast<double>(
        all * std::max<uint64_t>(1, round.policy.batch_tokens));
  };
  const auto left = static_cast<double>(TokensLeft(round));
  auto steps = static_cast<uint32_t>(
      std::clamp(std::ceil(left * whole / tokens_of(whole)), 1.0,
                 static_cast<double>(whole)));
  // Shares that were rounded down would leave a few steps for one more sync.
  while (round.rules.keeps_pace && steps < whole && tokens_of(steps) < left)
    ++steps;
  return steps;
}

// Returns the worker's latest report unless it is too old to trust.
const WindowReport* FreshReport(const RoundContext& round,
                                const std::string& worker) {
  const WindowReport* report = NewestReport(round.soft, round.fragment, worker);
  if (report == nullptr) return nullptr;
  const absl::Duration age =
      round.now - round.soft.workers.at(worker).windows_at;
  return age < round.policy.suspect_after ? report : nullptr;
}

// Returns whether a whole interval takes the worker longer than a deadline that
// is not lengthened for anybody.
bool IsStraggler(const RoundContext& round, const std::string& worker,
                 uint32_t steps) {
  std::vector<double> finishes = {PaceOf(round.soft, worker).Finish(steps)};
  for (const auto& [name, lease] : round.open().leases) {
    const Pace other = PaceOf(round.soft, name);
    if (other.measured()) finishes.push_back(other.Finish(steps));
  }
  return absl::Seconds(
             PaceOf(round, worker, Situation::kSteady).Finish(steps)) >
         round.rules.fixed_deadline.value_or(AutoDeadline(finishes).length);
}

// Returns whether the worker holds a version that the open round accepts.
bool HoldsUsableBase(const RoundContext& round, const std::string& worker) {
  const WindowReport* report = FreshReport(round, worker);
  if (report == nullptr) return false;
  const uint64_t base = round.open().base_version;
  if (report->version == base) return report->digest == round.of().digest;
  return round.rules.late_work_keeps_base && report->version < base &&
         report->digest.has_value() && report->steps > 0;
}

// Predicts how long the worker needs for the rest of its lease.
absl::Duration TimeToFinish(const RoundContext& round,
                            const std::string& worker) {
  Pace pace =
      PaceOf(round, worker, Situation::kLatest, round.open().leases.size());
  uint32_t steps = round.open().leases.at(worker).steps;
  Instant since = round.times().started_at;
  const WindowReport* report = FreshReport(round, worker);
  if (report != nullptr && report->round == round.open().round) {
    pace.download = 0;
    steps -= std::min(steps, report->leased_steps);
    since = round.soft.workers.at(worker).windows_at;
  } else {
    pace.overlap =
        static_cast<double>(round.of().WindowOf(worker).overlapped_steps) /
        steps;
  }
  return std::max(absl::ZeroDuration(),
                  absl::Seconds(pace.Finish(steps)) - (round.now - since));
}

}  // namespace

RoundPlan PlanRound(const RoundContext& round,
                    const std::vector<std::string>& workers) {
  const uint64_t number = round.last_round() + 1;
  if (round.rules.by_speed || round.rules.fits_leases) {
    return PlanOfSteps(round, workers,
                       UnequalStepsToEnd(round, number, workers));
  }
  const uint32_t steps = StepsToEnd(round, number, workers.size());
  RoundPlan plan = PlanOfSteps(round, workers, steps);
  // At the end of the run, the others take the steps of skipped stragglers.
  const uint32_t more = StepsToEnd(round, number, plan.assignments.size());
  if (more != steps) plan = PlanOfSteps(round, workers, more);
  return plan;
}

std::vector<Assignment> PlanExtension(const RoundContext& round,
                                      const std::vector<std::string>& joiners) {
  const uint32_t steps = StepsToEnd(
      round, round.open().round, joiners.size() + round.open().leases.size());
  std::vector<Assignment> assignments;
  assignments.reserve(joiners.size());
  for (const std::string& name : joiners) assignments.push_back({name, steps});
  return assignments;
}

std::optional<MidRoundPlan> PlanMidRound(const RoundContext& round,
                                         const std::string& worker) {
  using Cause = MidRoundPlan::Cause;
  Pace pace = PaceOf(round.soft, worker);
  if (!pace.measured() &&
      !(round.rules.keeps_pace && HoldsUsableBase(round, worker)))
    return std::nullopt;
  std::vector<std::string> workers = {worker};
  for (const auto& [name, lease] : round.open().leases) workers.push_back(name);
  const uint32_t most = StepsToEnd(round, round.open().round, workers.size());
  uint32_t interval = Shares(round, workers, most).Of(worker);
  const bool continues =
      interval == 0 || !pace.measured() ||
      (round.rules.keeps_late_work && IsStraggler(round, worker, interval));
  if (!continues && !HoldsUsableBase(round, worker)) return std::nullopt;
  pace.download = 0;  // The worker trains on what it holds.
  const absl::Duration left = TimeLeft(round);
  const double seconds = absl::ToDoubleSeconds(left);
  const absl::Duration whole = left + (round.now - round.times().started_at);
  if (interval == 0) {
    interval = StepsUntil(kRoundsOfStraggler * absl::ToDoubleSeconds(whole),
                          Pace{pace.step}, most);
  }
  if (continues) {
    Assignment rest = RestOfInterval(
        worker, interval,
        StepsHeld(round.state, round.soft, round.fragment, worker));
    // The worker uploads nothing in the middle of its interval.
    rest.in_round =
        std::max(1U, StepsThatFit(seconds + pace.upload, pace, rest.steps));
    return MidRoundPlan{Cause::kContinuesInterval, rest, interval, pace, left};
  }
  if (pace.upload <= 0) {
    pace.upload = PaceOf(round, worker, Situation::kEntering).upload;
    for (const std::string& name : workers)
      pace.upload = std::max(pace.upload, PaceOf(round.soft, name).upload);
  }
  const uint32_t steps = StepsWithin(seconds, pace, interval);
  // A joiner that has time for a whole interval sets the pace from now on.
  const bool sets_pace = round.rules.keeps_pace && steps == most;
  if ((left < kShareForJoiners * whole && !sets_pace) || steps == 0)
    return std::nullopt;
  return MidRoundPlan{Cause::kJoins, {worker, steps}, interval, pace, left};
}

absl::Duration TimeLeft(const RoundContext& round) {
  const absl::Duration until_deadline =
      std::max(absl::ZeroDuration(), DeadlineLeft(round));
  std::vector<absl::Duration> finishes;
  for (const std::string& name : WaitedFor(round.state, round.open())) {
    if (!PaceOf(round.soft, name).measured()) return until_deadline;
    finishes.push_back(TimeToFinish(round, name));
  }
  if (finishes.empty())
    return until_deadline;  // The round has too few updates.
  if (const std::optional<Instant> ends = GraceEnds(round)) {
    return std::clamp(*ends - round.now, absl::ZeroDuration(), until_deadline);
  }
  std::ranges::sort(finishes);
  const size_t needed =
      std::min(QuorumMissing(round).value_or(SIZE_MAX), finishes.size());
  return std::min(until_deadline, finishes[needed - 1]);
}

}  // namespace diloco
