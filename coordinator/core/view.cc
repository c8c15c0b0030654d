#include <algorithm>

#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "coordinator/core/leases.h"
#include "coordinator/core/machine.h"
#include "coordinator/core/mixture.h"
#include "coordinator/core/parts.h"
#include "coordinator/core/quorum.h"
#include "coordinator/core/round_wording.h"
#include "coordinator/core/soft.h"
#include "coordinator/core/text_pieces.h"
#include "coordinator/core/turns.h"

namespace diloco {
namespace {

RunPhase PhaseOf(const State& state) {
  if (state.finished) return RunPhase::kFinished;
  if (state.paused) return RunPhase::kPaused;
  return state.started ? RunPhase::kRunning : RunPhase::kWaiting;
}

// One that only the close of its round found out is told of afterwards.
void TellRefused(const UpdateRefused& refused, RunView& view) {
  const std::string news =
      absl::StrCat("the update of ", refused.worker, " in round ",
                   refused.round, " was refused: ", refused.reason);
  if (!absl::StrContains(view.notice, news)) view.AddNews(news);
}

// Says what the fragment's round is doing, or why it has none.
void TellRound(const RoundContext& round, RunView& view) {
  const FragmentState& of = round.of();
  if (of.folding.has_value()) {
    return view.AddNotice(RoundName(round, of.folding->round) +
                          " is being aggregated");
  }
  if (!of.open.has_value()) {
    const std::string why = HoldText(round, WhatHoldsRound(round));
    // Mostly the same for all fragments.
    if (!absl::StrContains(view.notice, why)) view.AddNews(why);
    return;
  }
  const std::string name = RoundName(round, of.open->round);
  std::vector<std::string> waited = WaitedFor(round.state, *of.open);
  if (waited.size() > kMostNamed) {
    waited[kMostNamed - 1] =
        absl::StrCat(waited.size() - kMostNamed + 1, " others");
    waited.resize(kMostNamed);
  }
  if (!waited.empty())
    return view.AddNotice(name + " waits for " + NameList(waited));
  if (round.state.released.has_value())
    return view.AddNotice(name + " waits for the last parts of its updates");
  view.causes->standstill = Standstill::kAwaitsWorkers;
  const size_t needed = round.rules.min_updates,
               has = of.open->committed.size();
  if (needed == 1 || has >= needed)
    return view.AddNotice(name + " waits for more workers");
  std::string remedy = "start a worker or lower that setting";
  for (const auto& [worker, refusal] : of.open->refused) {
    if (round.state.workers.at(worker).membership != Membership::kActive)
      continue;
    remedy = absl::StrCat(
        "the update of ", worker,
        " was refused (see its log), so the round ends at its deadline");
  }
  view.AddNews(absl::StrCat(name,
                            " waits for more workers: sync.min_updates is ",
                            needed, " and it has ", has, "; ", remedy));
}

// Returns the last of the fragments whose round is furthest behind.
uint32_t LaggingFragment(const State& state) {
  const auto place = [](const FragmentState& of) {
    return std::pair(!of.open && !of.folding, of.last_round);
  };
  const auto found = std::ranges::min_element(
      state.fragments.rbegin(), state.fragments.rend(), {}, place);
  return static_cast<uint32_t>(state.fragments.rend() - found - 1);
}

void ShowFragment(const RoundContext& round, const std::string& worker,
                  bool tells, RunView& view) {
  const FragmentState& of = round.of();
  if (const auto part = of.withdrawn.find(worker); part != of.withdrawn.end())
    view.withdrawn.push_back({round.fragment, part->second});
  const auto before = of.last_refused.find(worker);
  if (before != of.last_refused.end() &&
      round.parts().size() == round.state.fragments.size())
    view.refused_round = std::max(view.refused_round, before->second.round);
  if (before != of.last_refused.end() && ComparesRound(before->second.screen)) {
    TellRefused(before->second, view);
  }
  if (tells) TellRound(round, view);
  if (!of.open.has_value()) return;
  const auto refused = of.open->refused.find(worker);
  if (refused != of.open->refused.end()) {
    TellRefused(refused->second, view);
    return;
  }
  const auto lease = of.open->leases.find(worker);
  if (lease == of.open->leases.end() || IsShutOut(round.state, worker)) return;
  LeaseView& shown = view.leases.emplace_back();
  shown.fragment = round.fragment;
  shown.round = of.open->round;
  shown.base_version = of.open->base_version;
  shown.base_digest = of.digest;
  shown.steps = lease->second.steps;
  shown.window_steps =
      IsCalled(round, worker) ? kLastCallSteps : lease->second.window_steps;
  shown.progress = lease->second.progress;
  shown.progress_step = lease->second.progress_step;
  shown.deadline_left = std::max(absl::ZeroDuration(), DeadlineLeft(round));
  shown.delivered = of.open->committed.count(worker) != 0;
  shown.last = IsLastRound(round);
  shown.due_step = of.due_step;
  shown.round_steps = of.open->steps;
  shown.overlap = lease->second.overlap;
}

}  // namespace

RunView ViewFor(const Policy& policy, const State& state, const Soft& soft,
                const std::string& worker, Instant now) {
  RunView view;
  view.phase = PhaseOf(state);
  view.stopping = IsStopping(state);
  view.causes.emplace();
  const uint32_t lagging = LaggingFragment(state);
  for (uint32_t i = 0; i < state.fragments.size(); ++i) {
    ShowFragment({policy, state, soft, i, now}, worker,
                 state.parts == 1 || i == lagging, view);
  }
  ShowTurns({policy, state, soft, 0, now}, worker, absl::MakeSpan(view.leases));
  // Asked for, but not yet seen in what happens.
  const bool open = std::any_of(
      state.fragments.begin(), state.fragments.end(),
      [](const FragmentState& of) { return of.open || of.folding; });
  if (state.paused && open) {
    view.AddNews(absl::StrCat("no round opens after it: paused",
                              state.pause_reason.empty() ? "" : ": ",
                              state.pause_reason));
  }
  if (state.stop_after_round.has_value() && !state.finished) {
    view.AddNews(
        absl::StrCat("the run ends after round ", *state.stop_after_round,
                     state.stop_reason.empty() ? "" : ": ", state.stop_reason));
  }
  const auto known = state.workers.find(worker);
  if (known == state.workers.end() ||
      known->second.membership == Membership::kEvicted) {
    view.leases.clear();
    return view;
  }
  if (!state.finished && HasOnlyDroppedFiles(policy, known->second)) {
    view.AddNews(kNoShareNotice);
    view.causes->standstill = Standstill::kNoShare;
  }
  view.drain = known->second.draining;
  view.data.revoked = known->second.data.revoked;
  view.data.grants = known->second.data.grants;
  if (policy.text)
    view.data.shards = ShardsToHold(state.data, known->second.data);
  if (known->second.validation.has_value())
    view.site_losses = known->second.validation->losses;
  if (policy.site_eval_every > 0 && state.started &&
      (state.finished || CompletesMultipleOf(state, policy.site_eval_every))) {
    view.site_eval = {.version = ThetaVersion(state),
                      .slice = kPrivateTextSlice,
                      .versions = ThetaVersions(state)};
  }
  // A repeated probe can wait for all slices, and so for the best reference.
  const bool probed =
      soft.workers.contains(worker) && soft.workers.at(worker).probed;
  if (!probed || !state.eval.has_value())
    view.probe = ProbeSlice(policy, state);
  if (state.eval.has_value()) {
    for (uint32_t i = 0; i < state.eval->slices.size(); ++i) {
      const EvalSlice& slice = state.eval->slices[i];
      if (slice.worker != worker || slice.loss_sum.has_value()) continue;
      if (slice.windows == 0) continue;  // The worker has its own data.
      const auto shown = SliceView(policy, state.eval->slices, i,
                                   state.eval->version, state.eval->versions);
      if (shown.has_value()) view.evals.push_back(*shown);
    }
  }
  return view;
}

}  // namespace diloco
