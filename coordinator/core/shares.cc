#include "coordinator/core/shares.h"

#include <algorithm>
#include <cmath>
#include <limits>

#include "coordinator/core/pace.h"

namespace diloco {
namespace {

using Paces = std::map<std::string, Pace>;

// Returns the share of its time that one of them waits for the last, when all
// aim at `finish`.
double LongestWait(double finish, const Paces& paces, uint32_t steps) {
  double first = std::numeric_limits<double>::infinity();
  double last = 0;
  for (const auto& [name, pace] : paces) {
    const double own = pace.Finish(StepsUntil(finish, pace, steps));
    first = std::min(first, own);
    last = std::max(last, own);
  }
  return 1 - first / last;
}

// Returns when the fastest has taken all steps, or a somewhat earlier time at
// which whole steps fit better. Of 10 steps, a worker at a third of the speed
// takes 3 while the others take 9.
double EvenFinish(double soonest, const Paces& paces, uint32_t steps) {
  constexpr double kEvenEnough = 0.02;
  constexpr double kMostCutAway = 0.2;
  constexpr int kTries = 64;
  double best = soonest;
  double least = LongestWait(soonest, paces, steps);
  for (int i = 1; i <= kTries && least > kEvenEnough; ++i) {
    const double finish = soonest * (1 - kMostCutAway * i / kTries);
    const double longest = LongestWait(finish, paces, steps);
    if (longest >= least) continue;
    least = longest;
    best = finish;
  }
  return best;
}

// Returns the length of a round that yields the most steps a second. The
// fastest worker may have to wait a little, so that another fits a further step
// in.
double MostProductiveFinish(const Paces& paces, uint32_t steps) {
  // The tries lie 1% apart at first, and end at about eight times the soonest.
  constexpr int kTries = 24;
  double soonest = std::numeric_limits<double>::infinity();
  for (const auto& [name, pace] : paces)
    soonest = std::min(soonest, pace.Finish(steps));
  double best = soonest, highest = 0;
  for (int i = 0; i < kTries; ++i) {
    const double limit = soonest * (1 + 0.04 * (std::pow(1.25, i) - 1));
    double all = 0, last = soonest;
    for (const auto& [name, pace] : paces) {
      const uint32_t fit = StepsThatFit(limit, pace, steps);
      all += fit;
      if (fit > 0) last = std::max(last, pace.Finish(fit));
    }
    if (all / last <= highest) continue;
    highest = all / last;
    best = last;
  }
  return best;
}

double AlignedFinish(double soonest, const Paces& paces, uint32_t steps) {
  // Where a sync outlasts the overlap, fewer steps hardly shorten a round.
  const bool waits_for_links =
      std::ranges::any_of(paces, [steps](const auto& entry) {
        return entry.second.overlap > 0 && entry.second.Wait(steps) > 0;
      });
  return waits_for_links ? MostProductiveFinish(paces, steps)
                         : EvenFinish(soonest, paces, steps);
}

// Returns how long a round of `finish` seconds waits for a worker that cannot
// keep pace. The time grows with each round that the worker misses, so that its
// work counts now and then, and its link is measured again.
double PatienceFor(const WorkerState& worker, double finish) {
  constexpr double kShareOfMissedRounds = 0.01;
  return std::max(absl::ToDoubleSeconds(RoundRules::kNegligibleWait),
                  kShareOfMissedRounds * finish *
                      static_cast<double>(worker.rounds_missed));
}

// A shortened round keeps the proportions of a whole one, so that a thin link
// costs nobody the run's last round.
std::map<std::string, uint32_t> StepsAtPace(const RoundContext& round,
                                            const Paces& paces,
                                            uint32_t steps) {
  const uint32_t whole = std::max(steps, round.policy.interval);
  const double finish = MostProductiveFinish(paces, whole);
  std::map<std::string, uint32_t> fitted;
  for (const auto& [name, pace] : paces) {
    const WorkerState& worker = round.state.workers.at(name);
    const double least = pace.Finish(1);
    // One that cannot keep pace must also catch up within that patience.
    const double needed =
        least > finish + absl::ToDoubleSeconds(RoundRules::kNegligibleWait)
            ? PaceOf(round, name, Situation::kEntering).Finish(1)
            : least;
    const uint64_t fit =
        needed > finish + PatienceFor(worker, finish)
            ? 0
            : StepsThatFit(std::max(finish, least) * (1 + 1e-9), pace, whole);
    fitted[name] = static_cast<uint32_t>((fit * steps + whole / 2) / whole);
    if (fit > 0 && round.of().WindowOf(name).overlapped_steps > 0)
      fitted[name] = std::max(1U, fitted[name]);
  }
  return fitted;
}

}  // namespace

double GainOfStepsBySpeed(const Paces& paces, uint32_t steps) {
  double soonest = std::numeric_limits<double>::infinity(), equal = 0;
  for (const auto& [name, pace] : paces) {
    soonest = std::min(soonest, pace.Finish(steps));
    equal = std::max(equal, pace.Finish(steps));
  }
  const double finish = AlignedFinish(soonest, paces, steps);
  double all = 0, last = 0;
  for (const auto& [name, pace] : paces) {
    const uint32_t own = StepsUntil(finish, pace, steps);
    all += own;
    last = std::max(last, pace.Finish(own));
  }
  return all / last * equal / static_cast<double>(steps * paces.size());
}

Shares::Shares(const RoundContext& round,
               const std::vector<std::string>& workers, uint32_t steps)
    : steps_(steps) {
  const RoundRules& rules = round.rules;
  if (!rules.by_speed && !rules.fits_leases) return;
  Paces paces;
  std::vector<double> finishes;
  for (const std::string& name : workers) {
    const Pace pace = PaceOf(round, name, Situation::kTraining);
    if (!pace.measured()) continue;
    paces[name] = pace;
    finishes.push_back(pace.Finish(steps));
  }
  std::ranges::sort(finishes);
  const size_t setters = rules.by_speed ? 1 : rules.PaceSetters(workers.size());
  if (finishes.size() <= setters) return;
  if (rules.keeps_pace) {
    fitted_ = StepsAtPace(round, paces, steps);
    return;
  }
  double finish = finishes[setters - 1];
  if (rules.aligns_finishes) finish = AlignedFinish(finish, paces, steps);
  const double in_time =
      absl::ToDoubleSeconds(rules.SimilarUntil(absl::Seconds(finish)));
  for (const auto& [name, pace] : paces) {
    const bool similar = pace.Finish(steps) <= in_time;
    // A worker on a slow link trains more if it submits a whole interval to
    // every other round.
    const bool slow_link = pace.Wait(steps) > finish / 2;
    if (!rules.aligns_finishes && (similar || slow_link)) continue;
    // Unless workers block, one that finished early in every round would run
    // ever further ahead. It gets a step too many, which the last call ends.
    fitted_[name] = rules.workers_block
                        ? StepsUntil(finish, pace, steps)
                        : StepsThatFit(finish, pace, steps - 1) + 1;
    // Workers of release 0.3.0 time no first step, and would never recover from
    // one slow measurement.
    if (!rules.by_speed)
      fitted_[name] = std::max(fitted_[name], std::min(2U, steps));
  }
}

uint32_t Shares::Of(const std::string& worker) const {
  const auto found = fitted_.find(worker);
  return found == fitted_.end() ? steps_ : found->second;
}

}  // namespace diloco
