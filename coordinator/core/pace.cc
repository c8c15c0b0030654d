#include "coordinator/core/pace.h"

#include <algorithm>
#include <cmath>
#include <limits>

namespace diloco {
namespace {

// Evaluating a token takes at most this share of the time to train on it,
// because there is no backward pass.
constexpr double kEvaluationShare = 0.5;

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

// Returns the newest round in which the worker's update was judged.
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

Pace PaceOf(const Soft& soft, const std::string& worker) {
  const auto found = soft.workers.find(worker);
  if (found == soft.workers.end()) return {};
  return {found->second.step_seconds, found->second.upload_seconds,
          found->second.download_seconds};
}

Pace TrainingPaceOf(const RoundContext& round, const std::string& worker) {
  const Pace pace = PaceOf(round.soft, worker);
  return round.rules.workers_block ? pace : Pace{pace.step};
}

uint64_t SequencesToEvaluate(const RoundContext& round,
                             const std::string& worker, size_t workers) {
  const Policy& policy = round.policy;
  const State& state = round.state;
  const uint64_t version = ThetaVersion(state);
  uint64_t sequences = 0;
  if (state.eval.has_value() && state.eval->version == version) {
    for (const EvalSlice& slice : state.eval->slices) {
      if (slice.worker == worker && !slice.loss_sum.has_value())
        sequences += slice.windows;
    }
    return sequences;
  }
  if (policy.eval_every == 0 ||
      !CompletesMultipleOf(state, policy.eval_every) ||
      state.evaluated_until >= version) {
    return 0;
  }
  // An evaluation opens with the round, and the worker gets an equal share.
  sequences = policy.eval_windows;
  for (const EvalSet& set : policy.eval_sets) sequences += set.windows;
  return (sequences + workers - 1) / workers;
}

Pace PaceWithEvaluation(const RoundContext& round, const std::string& worker,
                        size_t workers) {
  Pace pace = PaceOf(round.soft, worker);
  if (round.rules.fixed_deadline || !round.state.last_eval ||
      round.policy.batch_tokens == 0)
    return pace;
  uint64_t sequences = 0, tokens = 0;
  for (const EvalSlice& slice : round.state.last_eval->slices) {
    sequences += slice.windows;
    tokens += slice.tokens;
  }
  if (sequences == 0) return pace;
  const double due =
      static_cast<double>(SequencesToEvaluate(round, worker, workers)) *
      static_cast<double>(tokens) / static_cast<double>(sequences);
  pace.evaluation = kEvaluationShare * pace.step * due /
                    static_cast<double>(round.policy.batch_tokens);
  return pace;
}

const WindowReport* NewestReport(const Soft& soft, uint32_t fragment,
                                 const std::string& worker) {
  const auto found = soft.workers.find(worker);
  if (found == soft.workers.end()) return nullptr;
  const auto window = found->second.windows.find(fragment);
  return window == found->second.windows.end() ? nullptr : &window->second;
}

uint32_t StepsHeld(const State& state, const Soft& soft, uint32_t fragment,
                   const std::string& worker) {
  const WindowReport* report = NewestReport(soft, fragment, worker);
  // An older report counts steps that the worker has since submitted.
  return report == nullptr ||
                 report->round <=
                     SettledRound(state.fragments[fragment], worker)
             ? 0
             : report->steps;
}

uint32_t StepsThatFit(double seconds, const Pace& pace, uint32_t most) {
  const double steps = std::floor((seconds - pace.BesideSteps()) / pace.step);
  return static_cast<uint32_t>(
      std::clamp(steps, 0.0, static_cast<double>(most)));
}

uint32_t StepsUntil(double finish, const Pace& pace, uint32_t most) {
  return std::max(1U, StepsThatFit(finish + pace.step / 2, pace, most));
}

Shares::Shares(const RoundContext& round,
               const std::vector<std::string>& workers, uint32_t steps)
    : steps_(steps) {
  const RoundRules& rules = round.rules;
  if (!rules.by_speed && !rules.fits_leases) return;
  Paces paces;
  std::vector<double> finishes;
  for (const std::string& name : workers) {
    const Pace pace = TrainingPaceOf(round, name);
    if (!pace.measured()) continue;
    paces[name] = pace;
    finishes.push_back(pace.Finish(steps));
  }
  std::ranges::sort(finishes);
  const size_t setters = rules.by_speed ? 1 : rules.PaceSetters(workers.size());
  if (finishes.size() <= setters) return;
  double finish = finishes[setters - 1];
  if (rules.aligns_finishes) finish = EvenFinish(finish, paces, steps);
  const double in_time =
      absl::ToDoubleSeconds(rules.SimilarUntil(absl::Seconds(finish)));
  for (const auto& [name, pace] : paces) {
    const bool similar = pace.Finish(steps) <= in_time;
    // Such a worker trains more if it submits a whole interval to every other
    // round.
    const bool slow_link = pace.BesideSteps() > finish / 2;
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
