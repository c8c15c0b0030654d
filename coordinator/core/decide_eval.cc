#include <algorithm>
#include <bit>
#include <cmath>
#include <numeric>

#include "absl/strings/str_cat.h"
#include "common/data/fingerprint.h"
#include "common/protocol/own_evaluation.h"
#include "coordinator/core/decide.h"
#include "coordinator/core/eligibility.h"
#include "coordinator/core/evolve_round.h"
#include "coordinator/core/leases.h"
#include "coordinator/core/pace.h"
#include "coordinator/core/soft.h"
#include "coordinator/core/stuck_workers.h"
#include "coordinator/core/text_pieces.h"

namespace diloco {
namespace {

// The last evaluation may hold up the end of the run for so long.
constexpr absl::Duration kFinalEvalPatience = absl::Minutes(10);

// A worker that has reported none of so many evaluations in a row has stopped
// validating, and the others' mean counts without it.
constexpr uint32_t kMostDroppedMeans = 2;

// With more evaluators than this, the named sets are not divided by speed.
constexpr size_t kMostSlicesOfSet = 32;

bool HasEvalText(const Policy& policy) {
  return policy.eval_windows > 0 || !policy.eval_sets.empty();
}

bool EvalDue(const Draft& draft) {
  const Policy& policy = draft.policy();
  const State& state = draft.state();
  if (policy.eval_every == 0 || !HasEvalText(policy) || !state.started ||
      state.finished || state.eval.has_value()) {
    return false;
  }
  const uint64_t version = ThetaVersion(state);
  if (state.evaluated_until.has_value() && *state.evaluated_until >= version) {
    return false;
  }
  return CompletesMultipleOf(state, policy.eval_every) ||
         AllRoundsDone(draft.round());
}

// Returns whether the worker lacks even the version before the newest.
bool IsFarBehind(const Draft& draft, const std::string& worker) {
  const FragmentState& first = draft.state().fragments[0];
  const WindowReport* const report = NewestReport(draft.soft(), 0, worker);
  if (report == nullptr || report->version + 1 >= first.version) return false;
  // An update may be newer than the last heartbeat.
  const auto update = first.last_committed.find(worker);
  return update == first.last_committed.end() ||
         update->second.value.base_version + 1 < first.version;
}

// Who holds the newest versions while they are the newest: those with a lease
// on one; when no round is going to open now, whoever is there.
std::vector<std::string> Evaluators(const Draft& draft) {
  std::vector<std::string> names = WhoIsEligible(draft.round()).workers;
  const std::vector<FragmentState>& fragments = draft.state().fragments;
  if (!NoRoundOpen(draft.state())) {
    const auto leased = [&](const std::string& name) {
      return std::any_of(
          fragments.begin(), fragments.end(), [&](const FragmentState& of) {
            return of.open.has_value() && of.open->leases.count(name) != 0;
          });
    };
    // One that stays on an older version until it has handed its window in
    // does not hold what is to be evaluated.
    const auto stays = [&](const std::string& name) {
      for (uint32_t i = 0; i < fragments.size(); ++i) {
        if (StepsHeld(draft.state(), draft.soft(), i, name) > 0) return true;
      }
      return false;
    };
    std::erase_if(names, [&](const std::string& name) {
      return !leased(name) ||
             (KeepsOldBase(draft.policy().late) && stays(name));
    });
  } else if (!draft.state().paused && !AllRoundsDone(draft.round())) {
    names.clear();
  }
  std::erase_if(names, [&draft](const std::string& name) {
    return draft.state().workers.at(name).draining;
  });
  const auto stuck = [&draft](const std::string& name) {
    return IsStuck(draft.soft(), name);
  };
  if (!std::ranges::all_of(names, stuck)) std::erase_if(names, stuck);
  const auto behind = [&draft](const std::string& name) {
    return IsFarBehind(draft, name);
  };
  if (!std::ranges::all_of(names, behind)) std::erase_if(names, behind);
  return names;
}

// Returns each evaluator's speed, or nothing if all are to get equal slices. A
// round that keeps pace gives none to a worker that it does not wait for.
std::vector<double> SpeedsOf(const RoundContext& round,
                             const std::vector<std::string>& evaluators) {
  if (!round.rules.keeps_pace) return {};
  std::vector<double> speeds;
  for (const std::string& name : evaluators) {
    const Pace pace = PaceOf(round.soft, name);
    const bool late = round.of().open
                          ? round.open().late.contains(name)
                          : round.state.workers.at(name).rounds_missed > 0;
    speeds.push_back(pace.measured() && !late ? 1 / pace.step : 0);
  }
  if (std::ranges::max(speeds) == 0) return {};
  return speeds;
}

void OpenEval(Draft& draft, const std::vector<std::string>& evaluators) {
  const Policy& policy = draft.policy();
  EvalOpened opened;
  opened.version = ThetaVersion(draft.state());
  opened.versions = ThetaVersions(draft.state());
  std::vector<double> ends = SpeedsOf(draft.round(), evaluators);
  std::partial_sum(ends.begin(), ends.end(), ends.begin());
  const auto split_by_speed = [&](const std::string& set, uint64_t text,
                                  uint64_t windows) {
    uint64_t first = 0;
    for (size_t i = 0; i < ends.size(); ++i) {
      const auto end = static_cast<uint64_t>(
          std::round(ends[i] / ends.back() * static_cast<double>(windows)));
      if (end > first)
        opened.slices.push_back({evaluators[i], first, end - first, set, text});
      first = end;
    }
  };
  const auto split = [&](const std::string& set, uint64_t text,
                         uint64_t windows, uint64_t workers) {
    if (!ends.empty() && (set.empty() || ends.size() <= kMostSlicesOfSet))
      return split_by_speed(set, text, windows);
    const uint64_t count = std::min(workers, windows);
    uint64_t first = 0;
    for (uint64_t i = 0; i < count; ++i) {
      const uint64_t share = windows / count + (i < windows % count ? 1 : 0);
      opened.slices.push_back(
          {evaluators[opened.slices.size() % evaluators.size()], first, share,
           set, text});
      first += share;
    }
  };
  split("", policy.eval_text, policy.eval_windows, evaluators.size());
  // Each slice costs a journal record, so the sets share out the workers.
  for (const EvalSet& set : policy.eval_sets) {
    split(set.name, Fingerprint(set.file.digest), set.windows,
          (evaluators.size() - 1) / policy.eval_sets.size() + 1);
  }
  draft.Add(std::move(opened));
}

// Slices of workers that are gone or stuck go to the evaluator with the least
// to do.
void Reassign(Draft& draft) {
  const std::vector<std::string> evaluators = Evaluators(draft);
  if (evaluators.empty()) return;
  for (uint32_t i = 0; i < draft.state().eval->slices.size(); ++i) {
    const EvalSlice& slice = draft.state().eval->slices[i];
    const Membership membership =
        draft.state().workers.at(slice.worker).membership;
    const bool active = membership == Membership::kActive;
    const bool stuck = IsStuck(draft.soft(), slice.worker) &&
                       !IsStuck(draft.soft(), evaluators.front());
    if (slice.loss_sum.has_value() || (active && !stuck)) continue;
    const std::vector<double> speeds = SpeedsOf(draft.round(), evaluators);
    const auto load = [&](size_t evaluator) {
      const std::string& name = evaluators[evaluator];
      const std::vector<EvalSlice>& slices = draft.state().eval->slices;
      const auto open = std::count_if(
          slices.begin(), slices.end(), [&](const EvalSlice& other) {
            return other.worker == name && !other.loss_sum.has_value();
          });
      return static_cast<double>(open + 1) /
             (speeds.empty() ? 1 : std::max(speeds[evaluator], 1e-9));
    };
    size_t least = 0;
    for (size_t other = 1; other < evaluators.size(); ++other) {
      if (load(other) < load(least)) least = other;
    }
    draft.Add(EvalReassigned{
        draft.state().eval->version, i, evaluators[least],
        absl::StrCat(slice.worker, " is ",
                     active ? "stuck" : MembershipName(membership))});
  }
}

void Abandon(Draft& draft, const std::string& reason) {
  const uint64_t version = draft.state().eval->version;
  draft.Say(absl::StrCat("evaluation of version ", version,
                         " is abandoned: ", reason));
  draft.Add(EvalAbandoned{version, reason});
}

bool TextWasReplaced(const Draft& draft) {
  const std::vector<EvalSlice>& slices = draft.state().eval->slices;
  for (uint32_t i = 0; i < slices.size(); ++i) {
    if (!SliceView(draft.policy(), slices, i, 0, {}).has_value()) return true;
  }
  return false;
}

// Nobody was there for the length of a lease.
bool EverybodyGone(const Draft& draft) {
  Instant newest = draft.soft().started_at;
  for (const auto& [name, worker] : draft.state().workers) {
    if (worker.membership == Membership::kActive) return false;
    newest = std::max(newest, LastHeard(draft.soft(), name));
  }
  return draft.now() - newest >= draft.policy().lease;
}

bool SameReport(const EvalSlice& slice, const EvalReportEvent& event) {
  return std::bit_cast<uint64_t>(*slice.loss_sum) ==
             std::bit_cast<uint64_t>(event.loss_sum) &&
         slice.tokens == event.tokens;
}

// Whether the open evaluation is on the workers' own data. Such an evaluation
// has one empty slice for each worker, and nothing ever waits for it.
bool OwnEvalIsOpen(const State& state) {
  return state.eval.has_value() && state.eval->slices.front().windows == 0;
}

// Returns an active worker whose loss is part of the last result but not of the
// open evaluation, or an empty string if there is none.
std::string MissingEvaluator(const State& state) {
  if (!state.last_eval.has_value() ||
      state.abandoned_evals >= kMostDroppedMeans)
    return "";
  for (const EvalSlice& before : state.last_eval->slices) {
    const auto worker = state.workers.find(before.worker);
    if (before.tokens == 0 || worker == state.workers.end() ||
        worker->second.membership != Membership::kActive) {
      continue;
    }
    const auto has_reported = [&before](const EvalSlice& slice) {
      return slice.worker == before.worker && slice.loss_sum.has_value();
    };
    if (std::ranges::none_of(state.eval->slices, has_reported)) {
      return before.worker;
    }
  }
  return "";
}

// Completes that evaluation without the workers that have not reported. Each
// has its own data, so a mean that lacks one of the usual workers is dropped,
// unless it is not finite, which no further report would change.
void ConcludeOwnEval(Draft& draft) {
  const EvalState eval = *draft.state().eval;
  const auto is_finite = [](const EvalSlice& slice) {
    return std::isfinite(slice.loss_sum.value_or(0.0));
  };
  const std::string missing = MissingEvaluator(draft.state());
  if (!missing.empty() && std::ranges::all_of(eval.slices, is_finite)) {
    Abandon(draft, absl::StrCat(missing, " has reported no loss for it"));
    return;
  }
  for (uint32_t i = 0; i < eval.slices.size(); ++i) {
    if (eval.slices[i].loss_sum.has_value()) continue;
    draft.Add(EvalReported{eval.version, i, eval.slices[i].worker, 0, 0});
  }
}

// A worker reports on a version before it trains on, so no report is expected
// once a whole round has passed.
void AdvanceOwnEval(Draft& draft) {
  const State& state = draft.state();
  const auto may_report = [&state](const EvalSlice& slice) {
    const auto worker = state.workers.find(slice.worker);
    return !slice.loss_sum.has_value() && worker != state.workers.end() &&
           worker->second.membership == Membership::kActive;
  };
  if (ThetaVersion(state) >= state.eval->version + state.fragments.size() ||
      std::ranges::none_of(state.eval->slices, may_report)) {
    ConcludeOwnEval(draft);
  }
}

// The first report on a version opens its evaluation for all active workers.
// The result is the mean of their reports, weighted by tokens.
absl::Status AddToMean(Draft& draft, const EvalReportEvent& event) {
  const State& state = draft.state();
  if (HasEvalText(draft.policy()) ||
      (state.eval.has_value() && !OwnEvalIsOpen(state))) {
    return absl::FailedPreconditionError("this run evaluates on eval.shard");
  }
  if (!state.evaluated_until.has_value() ||
      event.version > *state.evaluated_until) {
    if (state.eval.has_value()) ConcludeOwnEval(draft);
    EvalOpened opened;
    opened.version = event.version;
    for (const auto& [name, worker] : state.workers) {
      if (worker.membership == Membership::kActive || name == event.worker) {
        opened.slices.push_back({.worker = name});
      }
    }
    draft.Add(std::move(opened));
  }
  if (state.eval.has_value() && state.eval->version == event.version) {
    const std::vector<EvalSlice>& slices = state.eval->slices;
    for (uint32_t i = 0; i < slices.size(); ++i) {
      if (slices[i].worker != event.worker || slices[i].loss_sum.has_value()) {
        continue;
      }
      draft.Add(EvalReported{event.version, i, event.worker, event.loss_sum,
                             event.tokens});
      return absl::OkStatus();
    }
  }
  return absl::FailedPreconditionError(
      absl::StrCat("the evaluation of version ", event.version,
                   " takes no further report from ", event.worker));
}

// A report extends its site's curve, even if it is too late for the mean.
absl::Status OnOwnReport(Draft& draft, const EvalReportEvent& event) {
  const State& state = draft.state();
  if (event.tokens == 0 || event.version > ThetaVersion(state)) {
    return absl::InvalidArgumentError(
        absl::StrCat("an evaluation of version ", event.version, " on ",
                     event.tokens, " tokens is impossible"));
  }
  absl::Status mean =
      event.slice == kOwnSlice ? AddToMean(draft, event) : absl::OkStatus();
  const auto site = state.workers.find(event.worker);
  if (site == state.workers.end()) return mean;
  const std::optional<SiteCurve>& curve = site->second.validation;
  if (curve.has_value() && event.version <= curve->losses.newest_version)
    return mean;
  draft.Add(
      SiteEvaluated{event.worker, event.version, event.loss_sum, event.tokens});
  return absl::OkStatus();
}

}  // namespace

std::optional<EvalView> SliceView(const Policy& policy,
                                  const std::vector<EvalSlice>& slices,
                                  uint32_t index, uint64_t version,
                                  std::vector<uint64_t> versions) {
  const EvalSlice& slice = slices[index];
  EvalView view = {version, index, slice.first_window, slice.windows,
                   std::move(versions)};
  if (slice.set.empty() && (slice.text == 0 || slice.text == policy.eval_text))
    return view;
  for (const EvalSet& set : policy.eval_sets) {
    if (set.name != slice.set || Fingerprint(set.file.digest) != slice.text)
      continue;
    view.shard_digest = set.file.digest;
    view.shard_bytes = set.file.bytes;
    return view;
  }
  return std::nullopt;
}

absl::Status OnEvent(Draft& draft, const EvalReportEvent& event) {
  if (event.slice >= kPrivateTextSlice) return OnOwnReport(draft, event);
  const State& state = draft.state();
  const std::vector<EvalSlice>* slices = nullptr;
  if (state.eval.has_value() && state.eval->version == event.version) {
    slices = &state.eval->slices;
  } else if (state.last_eval.has_value() &&
             state.last_eval->version == event.version) {
    slices = &state.last_eval->slices;
  } else {
    return absl::FailedPreconditionError(absl::StrCat(
        "no evaluation of version ", event.version, " is open: watch again"));
  }
  if (event.slice >= slices->size()) {
    return absl::InvalidArgumentError(
        absl::StrCat("slice ", event.slice, " of version ", event.version,
                     ", but there are ", slices->size()));
  }
  const EvalSlice& slice = (*slices)[event.slice];
  if (slice.worker != event.worker) {
    return absl::FailedPreconditionError(absl::StrCat(
        "slice ", event.slice, " of version ", event.version,
        " is given to worker ", slice.worker, ", not to ", event.worker));
  }
  if (slice.loss_sum.has_value()) {
    if (SameReport(slice, event)) return absl::OkStatus();
    return absl::AlreadyExistsError(
        absl::StrCat("worker ", event.worker, " reported ", *slice.loss_sum,
                     " over ", slice.tokens, " tokens for slice ", event.slice,
                     " of version ", event.version, " before, now ",
                     event.loss_sum, " over ", event.tokens));
  }
  // A loss that is no number is reported as such: the run has diverged.
  if (event.tokens == 0 || event.loss_sum < 0) {
    return absl::InvalidArgumentError(
        absl::StrCat("evaluation of ", event.tokens, " tokens with loss sum ",
                     event.loss_sum, " is impossible"));
  }
  draft.Add(EvalReported{event.version, event.slice, event.worker,
                         event.loss_sum, event.tokens});
  return absl::OkStatus();
}

void AdvanceEval(Draft& draft) {
  if (draft.state().fragments.empty()) return;
  if (OwnEvalIsOpen(draft.state())) {
    AdvanceOwnEval(draft);
  } else if (draft.state().eval.has_value()) {
    // Fragments in flight are merged one after the other: each worker holds
    // these versions at some step, at the latest a whole round after they were
    // published.
    const uint64_t newest = ThetaVersion(draft.state());
    if (newest >=
        draft.state().eval->version + draft.state().fragments.size()) {
      Abandon(draft, absl::StrCat("version ", newest, " is published"));
    } else if (newest > draft.state().eval->version &&
               AllRoundsDone(draft.round())) {
      // Whoever took two fragments' results at once never held it, and nothing
      // is published any more after which it would be given up.
      Abandon(draft, absl::StrCat("version ", newest, " is the last one"));
    } else if (TextWasReplaced(draft)) {
      Abandon(draft, "the run file names other validation text");
    } else {
      Reassign(draft);
    }
  }
  if (!EvalDue(draft)) return;
  const std::vector<std::string> evaluators = Evaluators(draft);
  if (!evaluators.empty()) OpenEval(draft, evaluators);
}

void FinishRunWhenDone(Draft& draft) {
  const State& state = draft.state();
  const Policy& policy = draft.policy();
  if (state.finished || !AllRoundsDone(draft.round())) return;
  const auto starves_in_overlap = [&](const EvalSlice& slice) {
    return !slice.loss_sum.has_value() &&
           IsStarved(policy, state, draft.soft(), slice.worker) &&
           VersionsBehind(draft.round(), slice.worker) > 0;
  };
  if (state.eval.has_value() && !OwnEvalIsOpen(state)) {
    if (EverybodyGone(draft)) {
      Abandon(draft, "no worker is left");
    } else if (std::ranges::any_of(state.eval->slices, starves_in_overlap)) {
      Abandon(draft, "a worker waits for its text");
    } else if (draft.now() - draft.soft().eval_opened_at >=
               kFinalEvalPatience) {
      Abandon(draft, absl::StrCat("not complete after ",
                                  absl::FormatDuration(kFinalEvalPatience)));
    } else {
      return;
    }
  } else if (EvalDue(draft) && !EverybodyGone(draft)) {
    return;
  }
  std::string reason =
      state.folded_tokens >= policy.train_tokens
          ? absl::StrCat("train.tokens reached: ", state.folded_tokens, " of ",
                         policy.train_tokens, " trained")
          : absl::StrCat("stopped after round ", *state.stop_after_round,
                         state.stop_reason.empty() ? "" : ": ",
                         state.stop_reason);
  draft.Say(absl::StrCat("run finished: ", reason));
  draft.Add(RunFinished{std::move(reason)});
}

}  // namespace diloco
