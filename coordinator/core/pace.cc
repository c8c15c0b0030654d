#include "coordinator/core/pace.h"

#include <algorithm>
#include <cmath>

#include "common/base/median.h"
#include "coordinator/core/overlap.h"
#include "coordinator/core/parts.h"

namespace diloco {
namespace {

// Evaluating a token takes at most this share of the time to train on it,
// because there is no backward pass.
constexpr double kEvaluationShare = 0.5;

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

Pace SteadyPace(const RoundContext& round, const std::string& worker) {
  Pace pace = PaceOf(round.soft, worker);
  pace.overlap = LargestOverlap(round.policy);
  const auto found = round.soft.workers.find(worker);
  if (pace.overlap == 0 || found == round.soft.workers.end()) return pace;
  if (round.rules.keeps_pace) pace.round_steps = round.policy.interval;
  const Soft::Worker::Syncs& syncs = found->second.syncs;
  double sync =
      syncs.seconds.empty() ? syncs.expected : LowerMedian(syncs.seconds);
  // A single sync may have spanned an outage, as after the coordinator's
  // restart.
  if (round.policy.interval_auto && syncs.seconds.size() == 1)
    sync = std::min(sync, 2 * std::max(syncs.expected, pace.upload));
  // A sync is never shorter than the last upload. But the first parts of an
  // upload bear all its latency, and overstate the rest.
  if (!IsPartlyUploaded(round.state, worker))
    sync = std::max(sync, pace.upload);
  pace.upload = std::min(pace.upload, sync);
  pace.download = sync - pace.upload;
  return pace;
}

// Returns the length of the worker's evaluation, in steps.
double EvaluationSteps(const RoundContext& round, const std::string& worker,
                       size_t workers) {
  if (round.rules.fixed_deadline || !round.state.last_eval ||
      round.policy.batch_tokens == 0)
    return 0;
  uint64_t sequences = 0, tokens = 0;
  for (const EvalSlice& slice : round.state.last_eval->slices) {
    sequences += slice.windows;
    tokens += slice.tokens;
  }
  if (sequences == 0) return 0;
  const double due =
      static_cast<double>(SequencesToEvaluate(round, worker, workers)) *
      static_cast<double>(tokens) / static_cast<double>(sequences);
  return kEvaluationShare * due /
         static_cast<double>(round.policy.batch_tokens);
}

}  // namespace

uint32_t Pace::Overlapped(uint32_t steps) const {
  const auto wanted =
      static_cast<uint32_t>(std::max(0.0, std::ceil(overlap * steps - 1e-9)));
  return std::min(wanted, std::max({1U, steps, round_steps}) - 1);
}

double Pace::Wait(uint32_t steps) const {
  return std::max(0.0, Sync() - Overlapped(steps) * step);
}

Pace PaceOf(const Soft& soft, const std::string& worker) {
  const auto found = soft.workers.find(worker);
  if (found == soft.workers.end()) return {};
  return {found->second.step_seconds, found->second.upload_seconds,
          found->second.download_seconds};
}

Pace PaceOf(const RoundContext& round, const std::string& worker,
            Situation situation, size_t evaluators) {
  // A snapshot's approximate size, in compressed changes.
  constexpr uint64_t kMostDownloads = 8;
  Pace pace = situation == Situation::kLatest ? PaceOf(round.soft, worker)
                                              : SteadyPace(round, worker);
  if (situation == Situation::kEntering && pace.overlap > 0) {
    const uint64_t downloads =
        std::min(VersionsBehind(round, worker), kMostDownloads);
    pace = {pace.step, pace.Sync(),
            pace.Sync() * static_cast<double>(downloads)};
  } else if (situation == Situation::kTraining && !round.rules.workers_block) {
    pace = {pace.step};
  }
  if (evaluators > 0)
    pace.evaluation = pace.step * EvaluationSteps(round, worker, evaluators);
  return pace;
}

uint64_t VersionsBehind(const RoundContext& round, const std::string& worker) {
  uint64_t behind = 1;
  const auto holds = [&](uint32_t fragment, uint64_t version) {
    const uint64_t newest = round.state.fragments[fragment].version;
    behind = std::max(behind, newest - std::min(newest, version));
  };
  // The heartbeats of a member may be older than its update.
  const auto heard = round.soft.workers.find(worker);
  const auto last = round.of().last_committed.find(worker);
  if (heard != round.soft.workers.end() && heard->second.entering) {
    for (const auto& [fragment, report] : heard->second.windows)
      holds(fragment, report.version);
  } else if (last != round.of().last_committed.end() &&
             round.state.workers.at(worker).rounds_missed == 0) {
    holds(round.fragment, last->second.value.base_version);
  }
  return behind;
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
  uint32_t fit = 0;
  while (fit < most) {
    const uint32_t steps = most - (most - fit) / 2;
    if (pace.Finish(steps) <= seconds) {
      fit = steps;
    } else {
      most = steps - 1;
    }
  }
  return fit;
}

uint32_t StepsUntil(double finish, const Pace& pace, uint32_t most) {
  return std::max(1U, StepsThatFit(finish + pace.step / 2, pace, most));
}

}  // namespace diloco
