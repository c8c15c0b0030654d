#include "coordinator/core/pace.h"

#include <algorithm>
#include <cmath>
#include <limits>

#include "coordinator/core/quorum.h"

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

}  // namespace

Pace PaceOf(const Soft& soft, const std::string& worker) {
  const auto found = soft.workers.find(worker);
  if (found == soft.workers.end()) return {};
  return {found->second.step_seconds, found->second.upload_seconds,
          found->second.download_seconds};
}

Pace TrainingPaceOf(const Policy& policy, const Soft& soft,
                    const std::string& worker) {
  const Pace pace = PaceOf(soft, worker);
  return policy.exact ? pace : Pace{pace.step};
}

uint32_t StepsThatFit(double seconds, const Pace& pace, uint32_t most) {
  const double steps = std::floor((seconds - pace.BesideSteps()) / pace.step);
  return static_cast<uint32_t>(
      std::clamp(steps, 0.0, static_cast<double>(most)));
}

uint32_t StepsUntil(double finish, const Pace& pace, uint32_t most) {
  return std::max(1U, StepsThatFit(finish + pace.step / 2, pace, most));
}

bool FitsLeases(const Policy& policy) {
  return policy.late == LatePolicy::kCarry &&
         (HasQuorum(policy) || !policy.exact);
}

Shares::Shares(const Policy& policy, const Soft& soft,
               const std::vector<std::string>& workers, uint32_t steps)
    : steps_(steps) {
  if (!policy.steps_by_speed && !FitsLeases(policy)) return;
  Paces paces;
  std::vector<double> finishes;
  for (const std::string& name : workers) {
    const Pace pace = TrainingPaceOf(policy, soft, name);
    if (!pace.measured()) continue;
    paces[name] = pace;
    finishes.push_back(pace.Finish(steps));
  }
  std::ranges::sort(finishes);
  const size_t setters =
      policy.steps_by_speed ? 1 : PaceSetters(policy, workers.size());
  if (finishes.size() <= setters) return;
  double finish = finishes[setters - 1];
  if (policy.steps_by_speed && policy.exact) {
    finish = EvenFinish(finish, paces, steps);
  }
  const double in_time =
      absl::ToDoubleSeconds(SimilarUntil(policy, absl::Seconds(finish)));
  for (const auto& [name, pace] : paces) {
    // A worker whose transfers take half of the round trains more in a whole
    // window for every other round.
    if (!(policy.steps_by_speed && policy.exact) &&
        (pace.Finish(steps) <= in_time || pace.BesideSteps() > finish / 2)) {
      continue;
    }
    // Where merges slip, a worker that finished early in every round would run
    // ever further ahead. It gets a step too many, which the last call ends.
    fitted_[name] = policy.exact ? StepsUntil(finish, pace, steps)
                                 : StepsThatFit(finish, pace, steps - 1) + 1;
    // Workers of release 0.3.0 time no first step, and would never recover from
    // one slow measurement.
    if (!policy.steps_by_speed) {
      fitted_[name] = std::max(fitted_[name], std::min(2U, steps));
    }
  }
}

uint32_t Shares::Of(const std::string& worker) const {
  const auto found = fitted_.find(worker);
  return found == fitted_.end() ? steps_ : found->second;
}

}  // namespace diloco
