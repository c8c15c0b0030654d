#include "coordinator/core/loss_watch.h"

#include <algorithm>
#include <cmath>
#include <optional>
#include <utility>

#include "absl/strings/str_cat.h"
#include "absl/strings/str_format.h"
#include "common/data/fingerprint.h"
#include "coordinator/core/absence.h"

namespace diloco {
namespace {

using LossStreak = GuardState::Streak;

// One bad round is noise. Evaluations are rarer, and less noisy.
constexpr uint32_t kHighRounds = 3;
constexpr uint32_t kHighEvaluations = 2;
// A training loss must rise by this much to confirm a validation loss.
constexpr double kClearRise = 0.5;
// A version this close to the lowest validation loss is worth returning to.
constexpr double kNearLowest = 0.1;
// The mix of text has changed if a worker's share has moved by this factor.
constexpr double kOtherShare = 4.0 / 3;
// After a change of data, the open round and leases made ahead have the old.
constexpr uint32_t kStaleUpdates = 2;

double GuessingLoss(const GuardState& guard) {
  return guard.vocab > 0 ? std::log(static_cast<double>(guard.vocab))
                         : GuardState::kNoLoss;
}

// No sound model has such a loss, however new the text is to it.
bool IsAbsurd(const GuardState& guard, double loss) {
  return !std::isfinite(loss) || loss > 4 * GuessingLoss(guard) + 2;
}

bool IsNearGuessing(const GuardState& guard, double loss) {
  return loss > 0.9 * GuessingLoss(guard);
}

bool IsHigh(const GuardState& guard, double loss, double lowest) {
  return IsAbsurd(guard, loss) || loss > lowest + 0.5 * std::abs(lowest) + 1 ||
         (loss > GuessingLoss(guard) + 2 && loss > lowest + 1);
}

// A streak does not reach `verdict_at` while its loss falls quickly.
void Lengthen(const GuardState& guard, double loss, double lowest,
              uint32_t verdict_at, LossStreak& streak) {
  const bool recovers = loss < 0.9 * streak.loss && !IsAbsurd(guard, loss);
  const bool holds = recovers && streak.length + 1 == verdict_at;
  streak = {std::min(verdict_at, streak.length + (holds ? 0 : 1)), loss,
            lowest};
}

bool AnyStreak(const GuardState& guard) {
  return guard.high.length > 0 ||
         std::ranges::any_of(guard.texts, [](const auto& entry) {
           return entry.second.high.length > 0;
         });
}

void Unsettle(GuardState& guard) {
  guard.steady_rounds = 0;
  for (auto& [set, text] : guard.texts) text.settled = false;
}

void ForgetTraining(GuardState& guard) {
  for (auto& [name, worker] : guard.workers) worker = {.share = worker.share};
  guard.lowest = GuardState::kNoLoss;
  guard.risen = {};
}

void ForgetNorms(State& state) {
  for (FragmentState& fragment : state.fragments) fragment.norms.clear();
}

// Returns whether a rise of this loss means something by itself. Workers that
// validate on their own data report only on text that is being trained.
bool IsComparable(const State& state, const GuardState::Text& text) {
  return state.last_eval->slices.front().windows == 0 ||
         (text.settled && !state.guard.text_missing);
}

// Notes each worker's share of the round, and returns whether one has changed.
bool NoteShares(State& state, const RoundClosed& closed) {
  GuardState& guard = state.guard;
  const bool first = guard.workers.empty();
  std::map<std::string, double> weights;
  double total = 0;
  for (const RoundMember& member : closed.members) {
    total += weights[member.worker] = static_cast<double>(member.weight);
    GuardState::Worker& worker = guard.workers[member.worker];
    // Its absence is no excuse for a loss if the others' is high already.
    if (worker.share == 0 && guard.high.length == 0)
      worker.lowest_since_return = GuardState::kNoLoss;
  }
  for (auto& [name, worker] : state.workers)
    worker.rounds_missed =
        weights.contains(name) ? 0 : worker.rounds_missed + 1;
  bool changed = false;
  for (auto& [name, worker] : guard.workers) {
    const double before = std::exchange(worker.share, weights[name] / total);
    changed |= std::max(before, worker.share) >
               kOtherShare * std::min(before, worker.share);
  }
  return changed && !first;
}

void JudgeTraining(State& state, const RoundClosed& closed) {
  GuardState& guard = state.guard;
  bool judged = false, any_sound = false, all_high = true, all_risen = true;
  std::optional<std::pair<double, double>> high;
  for (const RoundMember& member : closed.members) {
    const UpdateValue& update =
        state.fragments[0].last_committed.at(member.worker).value;
    GuardState::Worker& worker = guard.workers[member.worker];
    const double loss = update.loss;
    // The first steps of an interval have a higher loss than the whole of it.
    const bool cut_short =
        update.steps < std::exchange(worker.steps, update.steps) / 2;
    if (loss == 0 || cut_short) continue;
    if (worker.stale > 0)
      worker = {.share = worker.share,
                .steps = worker.steps,
                .stale = worker.stale - 1};
    judged = true;
    all_risen &= !(loss <= worker.lowest_since_return + kClearRise);
    // On any text, a model that has learnt soon does better than guessing.
    const double lowest =
        IsNearGuessing(guard, loss) ? guard.lowest : worker.lowest;
    const bool catches_up =
        loss < 0.99 * worker.lowest_since_return && !IsAbsurd(guard, loss);
    if (!IsHigh(guard, loss, lowest)) {
      all_high = false;
      // A worker that came during the streak has never seen a sound model.
      any_sound |= worker.rounds > guard.high.length;
    } else if (!catches_up) {
      high = {loss, lowest};
    }
    ++worker.rounds;
    guard.lowest = std::fmin(guard.lowest, loss);
    worker.lowest = std::fmin(worker.lowest, loss);
    worker.lowest_since_return = std::fmin(worker.lowest_since_return, loss);
  }
  if (!judged) return;
  if (high.has_value() && !any_sound) {
    Lengthen(guard, high->first, high->second, kHighRounds, guard.high);
  } else if (!all_high) {
    guard.high = {};
  }
  if (all_risen) {
    Lengthen(guard, closed.loss, 0, kHighRounds, guard.risen);
  } else {
    guard.risen = {};
  }
  if (all_high || IsNearGuessing(guard, closed.loss) ||
      guard.high.length + guard.risen.length > 0)
    return;
  // Staggered fragments have each published a version during this interval.
  // Pipelined ones began it together, with a whole round's version.
  const uint64_t version = ThetaVersion(state);
  const uint64_t fragments = state.fragments.size();
  const bool pipelined =
      state.fragments.back().due_step == state.fragments.front().due_step;
  guard.good_version =
      version -
      std::min(version, pipelined ? version % fragments : fragments - 1);
}

// Losses compare only on the same sequences. If workers validate on their own
// data, that means among the same workers.
uint64_t IdentityOf(const EvalResult& result, const std::string& set) {
  uint64_t identity = 0;
  for (const EvalSlice& slice : result.slices) {
    if (slice.set != set || slice.tokens == 0) continue;
    identity = slice.windows > 0
                   ? slice.text + slice.first_window + slice.windows
                   : identity + Fingerprint(Sha256(slice.worker));
  }
  return identity;
}

void JudgeText(const State& state, double loss, GuardState::Text& text) {
  const GuardState& guard = state.guard;
  const uint64_t version = state.last_eval->version;
  if (!IsComparable(state, text) && !text.settled &&
      guard.steady_rounds == GuardState::kRoundsToSettle && loss <= text.loss) {
    text.settled = text.swings = true;
    text.lowest = GuardState::kNoLoss;
  }
  text.loss = loss;
  std::rotate(text.recent.begin(), text.recent.begin() + 1, text.recent.end());
  text.recent.back() = {loss, version};
  if (IsHigh(guard, loss, text.lowest) &&
      (IsComparable(state, text) || text.high.length == kHighEvaluations ||
       !std::isfinite(loss))) {
    Lengthen(guard, loss, text.lowest, kHighEvaluations, text.high);
    return;
  }
  text.high = {};
  if (loss <= text.lowest + kNearLowest) text.good_version = version;
  const GuardState::Result low =
      text.swings ? std::ranges::max(text.recent, {}, &GuardState::Result::loss)
                  : text.recent.back();
  if (low.loss < text.lowest) {
    text.lowest = low.loss;
    text.lowest_version = low.version;
  }
}

double MeanRise(const GuardState& guard) {
  double sum = 0;
  for (const auto& [set, text] : guard.texts) {
    if (std::isfinite(text.lowest)) sum += text.loss - text.lowest;
  }
  return sum / static_cast<double>(guard.texts.size());
}

// A model that does well on one validation text and in training is sound, even
// if it gets worse on a text that it does not train on.
bool IsSoundElsewhere(const GuardState& guard) {
  return guard.high.length + guard.risen.length == 0 &&
         std::ranges::any_of(guard.texts, [&](const auto& entry) {
           const GuardState::Text& text = entry.second;
           return text.loss <= text.lowest + kClearRise &&
                  !IsNearGuessing(guard, text.loss);
         });
}

std::string OnSet(const std::string& set) {
  return set.empty() ? "" : " on " + set;
}

std::string Diverging(const GuardState& guard, const std::string& what,
                      const LossStreak& streak, uint64_t good_version) {
  std::string cause = absl::StrFormat("has risen from %.3g to %.3g",
                                      streak.lowest, streak.loss);
  if (!std::isfinite(streak.loss)) {
    cause = "is not finite";
  } else if (streak.loss > GuessingLoss(guard) + 2) {
    cause = absl::StrFormat("is %.3g, where guessing gives %.3g", streak.loss,
                            GuessingLoss(guard));
  }
  return absl::StrCat("the run is diverging: the ", what, " ", cause, ". ",
                      RollbackAdvice(good_version));
}

}  // namespace

bool IsArriving(const WorkerState& worker) {
  return worker.rounds_folded == 0 ||
         worker.rounds_missed >= GuardState::kRoundsToSettle;
}

void WatchRound(State& state, const RoundClosed& closed) {
  GuardState& guard = state.guard;
  if (ThetaVersion(state) >= state.fragments.size() &&
      std::ranges::any_of(closed.members, [&](const RoundMember& member) {
        return IsArriving(state.workers.at(member.worker));
      })) {
    WatchNewStage(state);
  }
  // The intervals of the fragments overlap, so all would see one spike.
  if (closed.members.empty() || closed.fragment != 0) return;
  const bool changed = NoteShares(state, closed);
  guard.text_missing = SitesYetToCome(state) > 0 || !AbsentSites(state).empty();
  guard.steady_rounds =
      std::min(guard.steady_rounds + 1, GuardState::kRoundsToSettle);
  if (changed || guard.text_missing) Unsettle(guard);
  JudgeTraining(state, closed);
  guard.dismissed &= AnyStreak(guard);
}

void WatchEvaluation(State& state) {
  GuardState& guard = state.guard;
  const EvalResult& result = *state.last_eval;
  std::map<std::string, double> losses = result.sets;
  if (result.slices.front().set.empty()) losses[""] = result.loss;
  std::erase_if(guard.texts, [&](const auto& entry) {
    return !losses.contains(entry.first);
  });
  for (const auto& [set, loss] : losses) {
    GuardState::Text& text = guard.texts[set];
    const uint64_t identity = IdentityOf(result, set);
    if (text.identity != identity && std::isfinite(loss)) {
      text = {.identity = identity,
              .good_version = guard.good_version,
              .settled = guard.steady_rounds == GuardState::kRoundsToSettle};
    }
    JudgeText(state, loss, text);
  }
  guard.dismissed &= AnyStreak(guard);
}

void WatchJoin(State& state, const std::string& worker, bool new_data) {
  const WorkerState& joined = state.workers.at(worker);
  const bool unknown_data = joined.stages.empty() && joined.data.files.empty();
  const auto known = state.guard.workers.find(worker);
  if (known != state.guard.workers.end() &&
      (new_data || (unknown_data && state.guard.high.length == 0)))
    known->second.stale = kStaleUpdates;
  if (new_data) WatchNewStage(state);
}

void WatchDeparture(State& state) {
  state.guard.text_missing =
      state.guard.text_missing || !AbsentSites(state).empty();
}

void WatchNewStage(State& state) {
  Unsettle(state.guard);
  ForgetNorms(state);
}

void WatchNewMixture(State& state) {
  for (auto& [name, worker] : state.guard.workers) worker.stale = kStaleUpdates;
  WatchNewStage(state);
}

void WatchResume(State& state) {
  GuardState& guard = state.guard;
  // An absurd loss stays a finding, since it needs no comparison.
  const auto accept = [&guard](LossStreak& streak) {
    if (!IsAbsurd(guard, streak.loss)) streak = {};
  };
  for (auto& [set, text] : guard.texts) {
    text.lowest = GuardState::kNoLoss;
    accept(text.high);
  }
  accept(guard.high);
  ForgetTraining(guard);
  guard.dismissed = AnyStreak(guard);
  ForgetNorms(state);
}

void WatchRollback(State& state) {
  GuardState& guard = state.guard;
  const uint64_t version = ThetaVersion(state);
  // The lowest losses may come from later versions.
  if (version < guard.good_version) ForgetTraining(guard);
  guard.good_version = std::min(guard.good_version, version);
  guard.texts.clear();
  guard.high = guard.risen = {};
  guard.dismissed = false;
  if (state.last_eval.has_value()) WatchEvaluation(state);
  if (!std::exchange(guard.alarmed, false)) return;
  state.paused = false;
  state.pause_reason.clear();
}

std::set<uint64_t> TrustedVersions(const State& state) {
  std::set<uint64_t> versions = {state.guard.good_version};
  for (const auto& [set, text] : state.guard.texts) {
    versions.insert(text.good_version);
    if (std::isfinite(text.lowest)) versions.insert(text.lowest_version);
    if (!text.swings) continue;
    for (const GuardState::Result& result : text.recent)
      versions.insert(result.version);
  }
  return versions;
}

std::string RollbackAdvice(uint64_t version) {
  return absl::StrCat(
      "Lower the inner or the outer learning rate, and roll back to version ",
      version, version > 0 ? " or earlier" : "");
}

std::string Divergence(const State& state) {
  const GuardState& guard = state.guard;
  for (const auto& [set, text] : guard.texts) {
    if (text.high.length < kHighEvaluations) continue;
    if (!IsAbsurd(guard, text.loss) && IsSoundElsewhere(guard)) continue;
    return Diverging(guard, "evaluation loss" + OnSet(set), text.high,
                     text.settled ? text.good_version : guard.good_version);
  }
  if (guard.high.length < kHighRounds) return "";
  return Diverging(guard, "training loss", guard.high, guard.good_version);
}

std::string EvaluationRise(const State& state, double limit) {
  const GuardState& guard = state.guard;
  // A loss that is not a number is not below anything.
  const auto has_risen = [limit](const auto& entry) {
    const GuardState::Text& text = entry.second;
    return std::isfinite(text.lowest) && !(text.loss <= text.lowest + limit);
  };
  const bool confirmed =
      std::max(guard.risen.length, guard.high.length) == kHighRounds &&
      std::ranges::all_of(guard.texts, has_risen);
  for (const auto& entry : guard.texts) {
    if (!has_risen(entry)) continue;
    const auto& [set, text] = entry;
    // One site's loss may rise at the others' gain, if its share is small.
    if (!set.empty() && MeanRise(guard) <= limit) continue;
    uint64_t good_version = guard.good_version;
    if (IsComparable(state, text)) {
      good_version =
          limit > 2 * kNearLowest ? text.good_version : text.lowest_version;
    } else if (!confirmed && std::isfinite(text.loss)) {
      continue;
    }
    return absl::StrFormat(
        "the evaluation of version %d has loss %.4f%s, the lowest so far is "
        "%.4f at version %d, and guard.eval_rise is %g. %s",
        state.last_eval->version, text.loss, OnSet(set), text.lowest,
        text.lowest_version, limit, RollbackAdvice(good_version));
  }
  return "";
}

}  // namespace diloco
