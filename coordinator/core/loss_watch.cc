#include "coordinator/core/loss_watch.h"

#include <algorithm>
#include <cmath>
#include <utility>

#include "absl/strings/str_cat.h"
#include "coordinator/core/absence.h"
#include "coordinator/core/data_balance.h"
#include "coordinator/core/eval_result.h"
#include "coordinator/core/evolve_round.h"

namespace diloco {
namespace {

constexpr uint32_t kResultsInARise = 5;
constexpr uint32_t kRoundsInALevel = 10;
constexpr uint32_t kEvaluationsInALevel = 5;
constexpr uint32_t kSkippedRounds = 3;
// Without a vocabulary, this share of the first loss stands for one nat.
constexpr double kShareForANat = 0.3;

double GuessingLoss(const GuardState& guard) {
  return guard.vocab > 0 ? std::log(static_cast<double>(guard.vocab)) : kNoLoss;
}

double AbsurdLoss(const GuardState& guard) {
  return 4 * GuessingLoss(guard) + 2;
}

// Without a level, only the lowest of the recent losses is good.
bool IsGood(const GuardState& guard, const LossSeries& series, double loss) {
  if (loss >= GuessingLoss(guard)) return false;
  if (series.level != kNoLoss) return loss <= series.level;
  return std::ranges::all_of(series.recent, [loss](double other) {
    return other == 0 || loss <= other;
  });
}

void AddResult(LossSeries& series, double loss, uint32_t held) {
  std::shift_right(series.recent.begin(), series.recent.end(), 1);
  series.recent[0] = loss;
  series.results = std::min(series.results + 1, held);
  if (series.results < held) return;
  series.level = std::min(
      series.level,
      *std::max_element(series.recent.begin(), series.recent.begin() + held));
}

void AddEvaluation(const GuardState& guard, LossSeries& series, double loss,
                   uint64_t version) {
  AddResult(series, loss, kEvaluationsInALevel);
  if (!IsGood(guard, series, loss)) return;
  ++series.good_results;
  series.good_version = version;
}

// Returns whether the high first `loss` of a worker that has returned shows
// only that the model forgot its text, while the others trained well on theirs.
bool WasForgotten(const State& state, const std::string& worker, double loss) {
  const GuardState& guard = state.guard;
  if (guard.workers.size() < 2 || loss >= GuessingLoss(guard) ||
      loss <= guard.workers.at(worker).losses.level + kRiseMargin ||
      DrawsRunText(state, state.workers.at(worker)))
    return false;
  return std::ranges::all_of(guard.workers, [](const auto& entry) {
    const LossSeries& losses = entry.second.losses;
    return losses.recent[0] <= losses.level + kRiseMargin;
  });
}

}  // namespace

bool IsAbsurd(const GuardState& guard, double loss) {
  return !std::isfinite(loss) || loss > AbsurdLoss(guard);
}

bool HasRisen(const GuardState& guard, const LossSeries& series, double margin,
              double first) {
  const double level = std::min(series.level, AbsurdLoss(guard));
  if (guard.vocab == 0)
    margin *= kShareForANat * std::max(std::abs(first), std::abs(level));
  return series.results >= kResultsInARise &&
         std::all_of(series.recent.begin(),
                     series.recent.begin() + kResultsInARise,
                     [&](double loss) { return loss > level + margin; });
}

const std::string* DivergingText(const GuardState& guard) {
  bool all_risen = !guard.texts.empty();
  for (const auto& [set, text] : guard.texts) {
    if (IsAbsurd(guard, text.ever.recent[0])) return &set;
    all_risen &= HasRisen(guard, text.lately, kCollapseMargin, text.first_loss);
  }
  return all_risen ? &guard.texts.begin()->first : nullptr;
}

bool IsDiverging(const GuardState& guard) {
  return guard.risen.has_value() || DivergingText(guard) != nullptr;
}

std::set<uint64_t> TrustedVersions(const GuardState& guard) {
  std::set<uint64_t> versions = {guard.good_version};
  for (const auto& [set, text] : guard.texts) {
    if (text.ever.results == 0) continue;
    versions.insert(text.lately.good_version);
    if (text.lowest != kNoLoss) versions.insert(text.lowest_version);
  }
  return versions;
}

void WatchRound(State& state, const RoundClosed& closed) {
  // The intervals of the fragments overlap, so all would see one spike.
  if (closed.members.empty() || closed.fragment != 0) return;
  GuardState& guard = state.guard;
  size_t judged = 0, risen = 0, good = 0;
  for (const RoundMember& member : closed.members) {
    const double loss =
        state.fragments[0].last_committed.at(member.worker).value.loss;
    if (loss == 0) continue;  // A Python loop need not log its loss.
    if (guard.first_loss == 0) guard.first_loss = loss;
    auto& [losses, rounds_to_skip] = guard.workers[member.worker];
    if (rounds_to_skip == kSkippedRounds &&
        WasForgotten(state, member.worker, loss))
      losses.level = loss;
    if (rounds_to_skip == 0) {
      AddResult(losses, loss, kRoundsInALevel);
    } else {
      --rounds_to_skip;
    }
    ++judged;
    good += IsGood(guard, losses, loss);
    if (!HasRisen(guard, losses, kRiseMargin, guard.first_loss)) continue;
    ++risen;
    guard.risen = losses;
  }
  if (2 * risen <= judged) guard.risen.reset();
  if (2 * good > judged) guard.good_version = BaseOfRound(state);
  if (const std::string absence = AbsenceText(state); !absence.empty())
    RestartLevels(state, absence, /*changes_mix=*/true);
  guard.dismissed &= IsDiverging(guard);
}

void WatchEvaluation(State& state) {
  GuardState& guard = state.guard;
  const EvalResult& result = *state.last_eval;
  std::map<std::string, double> losses = result.sets;
  if (result.slices.front().set.empty()) losses[""] = result.loss;
  std::erase_if(guard.texts, [&](const auto& entry) {
    return !losses.contains(entry.first);
  });
  for (auto [set, loss] : losses) {
    if (!std::isfinite(loss)) loss = kNoLoss;
    const bool is_new = !guard.texts.contains(set);
    GuardState::Text& text = guard.texts[set];
    const uint64_t identity = IdentityOfText(result, set);
    if (is_new || text.identity != identity) {
      if (text.ever.results > 0) guard.restart = "the validation data changed";
      text = {.identity = identity, .first_loss = loss};
    }
    if (text.ever.results == 0) text.lately.good_version = guard.good_version;
    if (result.version == 0) text.ever.level = loss;
    if (result.version == 0 && guard.restart.empty()) text.lately.level = loss;
    AddEvaluation(guard, text.ever, loss, result.version);
    AddEvaluation(guard, text.lately, loss, result.version);
    if (loss >= text.lowest) continue;
    text.lowest = loss;
    text.lowest_version = result.version;
  }
  guard.dismissed &= IsDiverging(guard);
}

void RestartLevels(State& state, const std::string& event, bool changes_mix) {
  GuardState& guard = state.guard;
  guard.restart = event;
  if (changes_mix) guard.mix_change = event;
  for (auto& [set, text] : guard.texts) {
    text.lately.level = text.lowest = kNoLoss;
    text.lately.results = 0;
    if (changes_mix) text.ever.good_results = text.lately.good_results = 0;
  }
}

void WatchJoin(State& state, const std::string& worker, bool new_data) {
  GuardState::Worker& watched = state.guard.workers[worker];
  if (ThetaVersion(state) == 0 && !new_data) return;
  const WorkerState& joined = state.workers.at(worker);
  // A Python loop may have any data after a restart.
  if (new_data || (joined.stages.empty() && joined.data.files.empty() &&
                   !DrawsRunText(state, joined)))
    watched.losses = {.recent = watched.losses.recent};
  watched.rounds_to_skip = kSkippedRounds;
  RestartLevels(state,
                absl::StrCat("worker ", worker,
                             new_data ? " changed its data" : " joined"),
                /*changes_mix=*/new_data || IsArriving(joined));
}

void WatchNewMixture(State& state) {
  for (auto& [name, worker] : state.guard.workers)
    worker = {.losses = {.recent = worker.losses.recent},
              .rounds_to_skip = kSkippedRounds};
  RestartLevels(state, "data.mixture changed", /*changes_mix=*/true);
}

void WatchResume(State& state) {
  GuardState& guard = state.guard;
  for (auto& [name, worker] : guard.workers) worker.losses.level = kNoLoss;
  RestartLevels(state, "the run was resumed", /*changes_mix=*/false);
  // An absurd loss stays a finding, since it needs no level.
  if (guard.risen.has_value() && !IsAbsurd(guard, guard.risen->recent[0]))
    guard.risen.reset();
  guard.dismissed = IsDiverging(guard);
}

void WatchRollback(State& state) {
  GuardState& guard = state.guard;
  const uint64_t version = ThetaVersion(state);
  for (auto& [name, worker] : guard.workers) {
    // An earlier model may not have reached the level yet.
    if (version < guard.good_version) worker.losses.level = kNoLoss;
    worker.losses.results = 0;
  }
  guard.good_version = std::min(guard.good_version, version);
  // Only the starting loss still applies.
  for (auto& [set, text] : guard.texts)
    text = {.identity = text.identity, .first_loss = text.first_loss};
  std::erase_if(guard.texts, [](const auto& entry) {
    return entry.second.first_loss == kNoLoss;
  });
  guard.risen.reset();
  guard.restart = guard.mix_change = "";
  guard.rate_raised_at.reset();
  guard.dismissed = false;
  if (state.last_eval.has_value()) WatchEvaluation(state);
  if (!std::exchange(guard.alarmed, false)) return;
  state.paused = false;
  state.pause_reason.clear();
}

}  // namespace diloco
