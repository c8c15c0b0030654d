#include "coordinator/core/kept_models.h"

#include <algorithm>
#include <cmath>
#include <set>
#include <utility>
#include <variant>

#include "absl/strings/str_cat.h"
#include "absl/strings/str_join.h"
#include "common/protocol/progress.h"
#include "coordinator/core/loss_watch.h"
#include "coordinator/core/state.h"

namespace diloco {
namespace {

constexpr uint32_t kLastingReasons =
    kKeptPeriodically | kKeptByPin | kKeptBeforeDecay | kKeptWithAllSites;

ModelVersion NewestModel(const State& state) {
  const auto known = state.kept.moving.find(ThetaVersion(state));
  if (known != state.kept.moving.end()) return known->second.model;
  ModelVersion model = {ThetaVersion(state)};
  for (const FragmentState& fragment : state.fragments)
    model.fragments.push_back(fragment.version);
  return model;
}

void AddLasting(KeptModels& kept, const ModelVersion& model, uint32_t reasons) {
  kept.lasting.try_emplace(model.version, KeptModel{model})
      .first->second.reasons |= reasons;
}

// The run begins, or continues from an earlier model.
void StartAtNewest(State& state) {
  KeptModels& kept = state.kept;
  const uint64_t version = ThetaVersion(state);
  kept.rounds.clear();
  for (const FragmentState& fragment : state.fragments)
    kept.rounds.push_back(fragment.last_round);
  const auto undone = [&state](const KeptModel& one) {
    return !std::ranges::equal(one.model.fragments, state.fragments,
                               std::less_equal(), {}, &FragmentState::version);
  };
  for (auto* models : {&kept.lasting, &kept.moving})
    std::erase_if(*models, [&](const auto& one) { return undone(one.second); });
  if (kept.best.has_value() && kept.best->version > version) kept.best.reset();
  kept.moving.try_emplace(version, KeptModel{NewestModel(state)});
}

void NotePublished(State& state, const VersionPublished& published) {
  KeptModels& kept = state.kept;
  const uint64_t before = std::ranges::min(kept.rounds);
  kept.rounds[published.fragment] = published.round;
  ModelVersion model = NewestModel(state);
  model.round = CompletedRound(kept.rounds, published.round);
  kept.moving[model.version] = {model};
  const Cadence every = kept.every.value_or(Cadence());
  // The round that keep.every selects may have been void.
  const bool passed =
      every.in_rounds && every.count > 0 &&
      std::ranges::min(kept.rounds) / every.count > before / every.count;
  if (every.Includes(model) || passed)
    AddLasting(kept, model, kKeptPeriodically);
}

void NoteNewest(State& state) {
  ModelVersion model = NewestModel(state);
  // A rollback, or a void part of release 0.5.0, ends a sync in its middle.
  const auto is_busy = [](const FragmentState& of) {
    return of.open.has_value() || of.folding.has_value();
  };
  if (state.parts == 1 || !model.IsMidRound() ||
      std::ranges::none_of(state.fragments, is_busy))
    state.newest = std::move(model);
}

// The journal of an earlier release replays as it was written: that release
// deleted the former best even for a model that it no longer had.
bool MayBeBest(const KeptModels& kept, uint64_t version) {
  return kept.last == 0 || kept.moving.contains(version);
}

void ForgetBestIfGone(KeptModels& kept) {
  if (kept.best.has_value() && !MayBeBest(kept, kept.best->version))
    kept.best.reset();
}

void NoteEvaluation(const EvalResult& result, KeptModels& kept) {
  if (!MayBeBest(kept, result.version)) return;
  uint64_t text = 0;
  for (const EvalSlice& slice : result.slices) {
    // Named sets count towards the loss only in a run without eval.shard.
    if (slice.set.empty() != result.slices.front().set.empty()) continue;
    text += slice.windows + (slice.first_window == 0 ? slice.text : 0);
  }
  if (std::isfinite(result.loss) &&
      (!kept.best.has_value() || kept.best->text != text ||
       result.loss < kept.best->loss))
    kept.best = {result.version, result.loss, text};
}

void JudgeMoving(State& state) {
  KeptModels& kept = state.kept;
  const std::set<uint64_t> trusted = TrustedVersions(state.guard);
  const bool verdict = state.guard.alarmed || IsDiverging(state.guard);
  for (auto& [version, model] : kept.moving) {
    // The reason of a pause goes on naming its version while rounds end.
    model.reasons &= state.guard.alarmed ? uint32_t{kKeptForVerdict} : 0;
    if (trusted.contains(version))
      model.reasons |= verdict ? kKeptForVerdict : kKeptAsCandidate;
    if (state.eval.has_value() && state.eval->version == version)
      model.reasons |= kKeptAsCandidate;
    if (kept.best.has_value() && kept.best->version == version)
      model.reasons |= kKeptAsBest;
    if (version + state.fragments.size() >= ThetaVersion(state))
      model.reasons |= kKeptAsRecent;
  }
  std::erase_if(kept.moving,
                [](const auto& entry) { return entry.second.reasons == 0; });
}

}  // namespace

std::vector<std::string> KeptModel::ReasonNames() const {
  std::vector<std::string> names;
  uint32_t bit = 1;
  for (const char* name : {"every", "pinned", "decay", "best", "verdict"}) {
    if ((reasons & bit) != 0) names.emplace_back(name);
    bit *= 2;
  }
  if ((reasons & kKeptWithAllSites) != 0) names.emplace_back("all_sites");
  return names;
}

std::string KeptModel::Describe() const {
  return absl::StrCat(
      "version ", model.version, " (",
      model.round > 0 ? absl::StrCat("round ", model.round, "; ") : "",
      absl::StrJoin(ReasonNames(), ", "), ")");
}

void KeptModels::Apply(const KeepChanged& change) {
  for (auto* models : {&lasting, &moving}) {
    const auto found = models->find(change.model.version);
    if (found == models->end()) continue;
    found->second.reasons &= ~change.removed;
    if (found->second.reasons == 0) models->erase(found);
  }
  ForgetBestIfGone(*this);
  if (change.added != 0) AddLasting(*this, change.model, change.added);
}

std::vector<KeptModel> KeptModels::All() const {
  std::map<uint64_t, KeptModel> merged = lasting;
  for (const auto& [version, model] : moving)
    merged.try_emplace(version, model).first->second.reasons |= model.reasons;
  std::vector<KeptModel> all;
  all.reserve(merged.size());
  for (auto& [version, model] : merged) all.push_back(std::move(model));
  return all;
}

std::vector<KeptModel> KeptModels::Promised() const {
  if (!every.has_value()) return {};
  std::vector<KeptModel> all = All();
  std::erase_if(all, [](const KeptModel& model) { return !model.promised(); });
  return all;
}

bool KeptModels::Promises(const ModelVersion& model) const {
  return std::ranges::count(Promised(), model, &KeptModel::model) > 0;
}

uint64_t CompletedRound(const std::vector<uint64_t>& rounds, uint64_t newest) {
  return std::ranges::min(rounds) == newest ? newest : 0;
}

absl::Status ChangeKept(State& state, const KeepChanged& fact) {
  const ModelVersion& model = fact.model;
  if (!std::ranges::equal(model.fragments, state.fragments, std::less_equal(),
                          {}, &FragmentState::version) ||
      (fact.added & ~kLastingReasons) != 0) {
    return absl::InvalidArgumentError(absl::StrCat(
        "version ", model.version, " cannot be kept for reasons ", fact.added));
  }
  state.kept.Apply(fact);
  return absl::OkStatus();
}

void EvolveKeptModels(State& state, const Fact& fact) {
  KeptModels& kept = state.kept;
  const auto* pause = std::get_if<PauseChanged>(&fact);
  if (const auto* epoch = std::get_if<EpochStarted>(&fact)) {
    kept.every = epoch->keep_every;
    kept.last = epoch->keep_last;
    ForgetBestIfGone(kept);
    if (ThetaVersion(state) == 0 && kept.every.value_or(Cadence()).count > 0)
      AddLasting(kept, NewestModel(state), kKeptPeriodically);
  } else if (const auto* published = std::get_if<VersionPublished>(&fact)) {
    NotePublished(state, *published);
  } else if (std::holds_alternative<RunCreated>(fact) ||
             std::holds_alternative<RunContinued>(fact) ||
             std::holds_alternative<LineageStarted>(fact)) {
    StartAtNewest(state);
  } else if (pause != nullptr && pause->guard) {
    // guard.norm_jump names the newest version.
    kept.moving[state.newest.version] = {state.newest, kKeptForVerdict};
  } else if (pause == nullptr && !std::holds_alternative<RoundClosed>(fact) &&
             !std::holds_alternative<EvalOpened>(fact) &&
             !std::holds_alternative<EvalReported>(fact)) {
    return;
  }
  NoteNewest(state);
  if (state.last_eval.has_value()) NoteEvaluation(*state.last_eval, kept);
  JudgeMoving(state);
}

std::optional<KeepChanged> KeepBeforeDecay(const State& state,
                                           const OpenRound& closing,
                                           double decay_from) {
  double begin = 0, last_step = 0, length = 0;
  for (const auto& [worker, lease] : closing.leases) {
    const double share = ShareOfSchedule(lease.progress);
    begin = std::max(begin, share);
    last_step =
        std::max(last_step, share + (lease.steps - 1.0) * lease.progress_step);
    length = std::max(length, lease.steps * lease.progress_step);
  }
  // A run that is forked or upgraded in mid-decay has no such model.
  if (last_step <= decay_from || begin > decay_from + length)
    return std::nullopt;
  // The other fragments, and the next round, meet that condition too.
  const uint64_t newest = ThetaVersion(state);
  const uint64_t lately = std::min(newest, 3 * state.fragments.size());
  for (auto it = state.kept.lasting.lower_bound(newest - lately);
       it != state.kept.lasting.end(); ++it) {
    if ((it->second.reasons & kKeptBeforeDecay) != 0) return std::nullopt;
  }
  return KeepChanged{.model = state.newest,
                     .added = kKeptBeforeDecay,
                     .reason = "is kept as the last before the decay"};
}

}  // namespace diloco
