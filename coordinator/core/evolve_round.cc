#include "coordinator/core/evolve_round.h"

#include <algorithm>
#include <cmath>
#include <utility>

#include "absl/strings/str_cat.h"
#include "common/base/status_macros.h"
#include "coordinator/core/absence.h"
#include "coordinator/core/evolve_data.h"
#include "coordinator/core/loss_watch.h"
#include "coordinator/core/overlap.h"
#include "coordinator/core/parts.h"
#include "coordinator/core/screen.h"
#include "coordinator/core/token_limit.h"

namespace diloco {
namespace {

template <typename F>
absl::Status Impossible(const F& fact, absl::string_view what) {
  return absl::InvalidArgumentError(absl::StrCat(
      "fragment ", fact.fragment, " round ", fact.round, ": ", what));
}

template <typename F>
absl::StatusOr<FragmentState*> FindFragment(State& state, const F& fact) {
  if (fact.fragment >= state.fragments.size()) {
    return Impossible(fact, absl::StrCat("there are only ",
                                         state.fragments.size(), " fragments"));
  }
  return &state.fragments[fact.fragment];
}

template <typename F>
absl::StatusOr<FragmentState*> FindOpen(State& state, const F& fact) {
  ASSIGN_OR_RETURN(FragmentState * fragment, FindFragment(state, fact));
  if (!fragment->open.has_value() || fragment->open->round != fact.round) {
    return Impossible(fact, "this round is not open");
  }
  return fragment;
}

template <typename F>
absl::Status CheckLeases(const State& state, const F& fact,
                         const std::vector<Lease>& leases,
                         const OpenRound* open) {
  for (const Lease& lease : leases) {
    if (state.workers.count(lease.worker) == 0) {
      return Impossible(fact,
                        absl::StrCat("lease of unknown worker ", lease.worker));
    }
    if (lease.steps == 0 || lease.tokens <= lease.carried_tokens) {
      return Impossible(fact, absl::StrCat("empty lease of ", lease.worker));
    }
    if (open != nullptr && open->leases.count(lease.worker) != 0) {
      return Impossible(fact,
                        absl::StrCat("second lease of worker ", lease.worker));
    }
  }
  return absl::OkStatus();
}

// To the round that is open.
double EndOf(const Lease& lease) {
  return lease.progress + lease.steps * lease.progress_step;
}

// Where the round is to take the run: the furthest end of a lease that it waits
// for.
double EndOf(const OpenRound& open) {
  double end = 0;
  for (const auto& [name, lease] : open.leases) {
    if (open.late.count(name) == 0) end = std::max(end, EndOf(lease));
  }
  return end;
}

// Whoever holds the lease is expected at `end` when the round is over.
void AddLease(FragmentState& fragment, const Lease& lease, double end) {
  fragment.open->leases[lease.worker] = lease;
  WindowState& window = fragment.windows[lease.worker];
  double& reached = window.progress_reached;
  reached = std::max(reached, end);
  window.data_planned =
      std::max(window.data_planned,
               window.data_start + lease.tokens - lease.carried_tokens);
}

void AddLeases(FragmentState& fragment, const std::vector<Lease>& leases) {
  for (const Lease& lease : leases) AddLease(fragment, lease, EndOf(lease));
}

uint32_t StepsOf(const std::vector<Lease>& leases) {
  uint32_t steps = 1;
  for (const Lease& lease : leases) steps = std::max(steps, lease.steps);
  return steps;
}

// A fragment whose rounds ended much later than those of the others skips whole
// windows, so that it keeps its place among them.
uint64_t NextDueStep(const State& state, const FragmentState& of,
                     uint32_t steps) {
  uint64_t newest = 0;
  uint64_t window = steps;
  for (const FragmentState& fragment : state.fragments) {
    newest = std::max(newest, fragment.due_step);
    if (!fragment.open.has_value()) continue;
    window = std::max<uint64_t>(window, fragment.open->steps);
  }
  const uint64_t due = of.due_step + steps;
  return newest < due ? due : due + (newest - due) / window * window;
}

// Shared by the two verdicts on a worker's key.
template <typename F>
absl::Status CheckKeyUnused(const OpenRound& open, const F& fact,
                            bool committed = false) {
  if (open.leases.count(fact.worker) == 0) {
    return Impossible(fact, absl::StrCat(fact.worker, " holds no lease"));
  }
  if ((open.committed.count(fact.worker) != 0) != committed ||
      open.refused.count(fact.worker) != 0) {
    return Impossible(
        fact, absl::StrCat("there is a verdict on ", fact.worker, " already"));
  }
  return absl::OkStatus();
}

template <typename T>
void KeepNewest(std::vector<T>& values, size_t most) {
  if (values.size() <= most) return;
  values.erase(values.begin(), values.end() - static_cast<ptrdiff_t>(most));
}

// What later screens compare with.
void Remember(FragmentState& fragment, const RoundClosed& fact) {
  const OpenRound& open = *fragment.open;
  const bool all_refused = open.committed.empty() && !open.refused.empty();
  if (all_refused) ++fragment.refused_rounds;
  if (!fact.IsVoid()) fragment.refused_rounds = 0;
  if (open.parts == 0) {
    for (const auto& [name, update] : open.committed)
      fragment.seen.push_back({update.value.digest, fact.round, name});
  }
  for (const RoundMember& member : fact.members) {
    double norm = open.committed.at(member.worker).norm;
    if (open.parts > 0) {
      norm = member.ScreenedNorm().whole;
      fragment.seen.push_back(
          {JointDigest(member.parts), fact.round, member.worker});
    }
    if (std::isfinite(norm) && norm > 0) fragment.norms.push_back(norm);
    if (member.ScreenedNorm().per_lr <= 0) continue;
    std::vector<UpdateNorm>& norms = fragment.norm_history[member.worker];
    norms.push_back(member.ScreenedNorm());
    KeepNewest(norms, kNormHistory);
    RaiseToSustained(norms, fragment.highest_norm);
  }
  KeepNewest(fragment.seen, kSeenUpdates);
  KeepNewest(fragment.norms, kGuardNorms);
}

// Release 0.5.0 screened each part by itself, and what it has remembered is no
// measure of whole updates.
void ForgetScreensOfParts(State& state) {
  const auto screened = [](const FragmentState& of) {
    return !of.seen.empty();
  };
  if (std::none_of(state.fragments.begin() + 1, state.fragments.end(),
                   screened))
    return;
  ForgetNorms(state);
  for (FragmentState& part : state.fragments) {
    part.seen.clear();
    part.norm_history.clear();
    part.highest_norm = {};
    part.refused_rounds = 0;
  }
}

// The parts of a round close in order, and the first names what all will hold.
absl::Status CheckOrderOfParts(const State& state, const RoundClosed& fact) {
  for (uint32_t f = 0; f < state.fragments.size(); ++f) {
    const std::optional<OpenRound>& open = state.fragments[f].open;
    if ((open.has_value() && open->parts > 0) != (f >= fact.fragment))
      return Impossible(fact, "its parts do not close in order");
  }
  for (const RoundMember& member : fact.members) {
    if (fact.fragment == 0 && member.parts.size() != state.parts)
      return Impossible(fact, "no offer of member " + member.worker);
  }
  return absl::OkStatus();
}

void StopWaitingForOthers(State& state) {
  for (const auto& [name, worker] : state.workers) {
    if (!IsShutOut(state, name)) continue;
    for (FragmentState& part : state.fragments) {
      if (part.open.has_value() && part.open->leases.contains(name))
        part.open->late.insert(name);
    }
  }
}

}  // namespace

uint64_t MeanFoldedTokens(const State& state) {
  uint64_t tokens = 0;
  for (const FragmentState& fragment : state.fragments) {
    tokens += fragment.folded_tokens;
  }
  return tokens / std::max<uint64_t>(1, state.fragments.size());
}

uint64_t FoldedTokensAfter(const State& state, uint32_t fragment) {
  uint64_t tokens = 0;
  for (const FragmentState& of : state.fragments) tokens += of.folded_tokens;
  for (const RoundMember& member : state.fragments[fragment].folding->members) {
    tokens += member.tokens;
  }
  return tokens / state.fragments.size();
}

uint64_t TokensAtBoundary(const State& state) {
  uint64_t tokens = 0;
  for (const FragmentState& fragment : state.fragments) {
    tokens += fragment.folded_tokens;
    if (fragment.open.has_value()) {
      for (const auto& [name, lease] : fragment.open->leases) {
        tokens += lease.tokens;
      }
    }
    if (!fragment.folding.has_value()) continue;
    for (const RoundMember& member : fragment.folding->members) {
      tokens += member.tokens;
    }
  }
  return tokens / std::max<uint64_t>(1, state.fragments.size());
}

uint64_t BaseOfRound(const State& state) {
  if (state.parts > 1) return state.newest.version;
  // Staggered fragments have each published a version during the interval.
  // Pipelined ones began it together, with a whole round's version.
  const uint64_t version = ThetaVersion(state);
  const uint64_t fragments = state.fragments.size();
  const bool pipelined =
      state.fragments.back().due_step == state.fragments.front().due_step;
  return version -
         std::min(version, pipelined ? version % fragments : fragments - 1);
}

void ForgetNorms(State& state) {
  for (FragmentState& fragment : state.fragments) fragment.norms.clear();
}

void AcceptRefusedNorms(State& state) {
  const auto is_stuck = [](const FragmentState& fragment) {
    return fragment.refused_rounds >= kMostRefusedRounds;
  };
  if (std::ranges::none_of(state.fragments, is_stuck)) return;
  for (FragmentState& fragment : state.fragments) {
    if (std::exchange(fragment.refused_rounds, 0) > 0)
      fragment.norm_history.clear();
  }
}

bool NoRoundOpen(const State& state) {
  return std::none_of(
      state.fragments.begin(), state.fragments.end(),
      [](const FragmentState& fragment) { return fragment.open.has_value(); });
}

void ApplyWaitingSettings(State& state) {
  SettingsState& settings = state.settings;
  if ((settings.in_force == settings.accepted && !settings.restart_due) ||
      !NoRoundOpen(state))
    return;
  if (std::exchange(settings.restart_due, false)) {
    settings.schedule_from = TokensAtBoundary(state);
    ++settings.schedule_restarts;
    RestartLevels(state, "a new schedule began", /*changes_mix=*/false);
    ForgetNorms(state);
  }
  for (const auto& [key, value] : settings.accepted) {
    PutInForce(state, key, value);
  }
  ++settings.applied;
}

absl::Status EvolveRound(State& state, const RoundOpened& fact) {
  ASSIGN_OR_RETURN(FragmentState * fragment, FindFragment(state, fact));
  if (fragment->open.has_value() || fragment->folding.has_value()) {
    return Impossible(fact, "the round before it has not ended");
  }
  if (fact.round <= fragment->last_round) {
    return Impossible(fact, absl::StrCat("round ", fragment->last_round,
                                         " was there before"));
  }
  if (fact.base_version != fragment->version) {
    return Impossible(fact,
                      absl::StrCat("base version ", fact.base_version,
                                   ", but the newest is ", fragment->version));
  }
  if (state.released.has_value() ||
      (fact.parts > 0 && (fact.parts != state.parts || fact.parts == 1))) {
    return Impossible(fact, "it does not fit the parts of the run's rounds");
  }
  RETURN_IF_ERROR(CheckLeases(state, fact, fact.leases, nullptr));
  if (fact.parts > 0) ForgetScreensOfParts(state);
  OpenRound& open = fragment->open.emplace();
  open.round = fact.round;
  open.base_version = fact.base_version;
  open.deadline = fact.deadline;
  open.reason = fact.reason;
  open.steps = StepsOf(fact.leases);
  open.parts = fact.parts;
  fragment->due_step = IsLaterPart(state, fact.fragment)
                           ? state.fragments[0].due_step
                           : NextDueStep(state, *fragment, open.steps);
  AddLeases(*fragment, fact.leases);
  fragment->last_round = fact.round;
  state.started = true;
  state.overlap_share = LeasedOverlap(state);
  return absl::OkStatus();
}

absl::Status EvolveRound(State& state, const RoundExtended& fact) {
  ASSIGN_OR_RETURN(FragmentState * fragment, FindOpen(state, fact));
  RETURN_IF_ERROR(CheckLeases(state, fact, fact.added, &*fragment->open));
  AddLeases(*fragment, fact.added);
  return absl::OkStatus();
}

absl::Status EvolveRound(State& state, const UpdatesRequested& fact) {
  return FindOpen(state, fact).status();
}

absl::Status EvolveRound(State& state, const LeaseAdded& fact) {
  ASSIGN_OR_RETURN(FragmentState * fragment, FindOpen(state, fact));
  OpenRound& open = *fragment->open;
  RETURN_IF_ERROR(CheckLeases(state, fact, {fact.lease}, &open));
  // A window that outlasts the round has not crossed all of its steps then.
  AddLease(*fragment, fact.lease, std::min(EndOf(fact.lease), EndOf(open)));
  open.late.insert(fact.lease.worker);
  return absl::OkStatus();
}

absl::Status EvolveRound(State& state, const UpdateCommitted& fact) {
  ASSIGN_OR_RETURN(FragmentState * fragment, FindOpen(state, fact));
  RETURN_IF_ERROR(CheckKeyUnused(*fragment->open, fact));
  // Evolve counts this fact once it is applied.
  fragment->open->committed[fact.worker] = {fact, state.revision + 1};
  fragment->withdrawn.erase(fact.worker);
  uint64_t& data_end = state.workers[fact.worker].data_end;
  data_end = std::max(data_end, fact.value.data_end);
  WindowState& window = fragment->windows[fact.worker];
  BeginWindowData(window, fact.value.data_end);
  // A worker that leaves early has not crossed the rest of its lease, and must
  // not skip that part of the schedule when it returns. Windows that a merge
  // has shortened are longer than this.
  const Lease& lease = fragment->open->leases.at(fact.worker);
  if (2 * uint64_t{fact.value.steps} < lease.steps) {
    window.progress_reached =
        lease.progress + fact.value.steps * lease.progress_step;
  }
  return absl::OkStatus();
}

absl::Status EvolveRound(State& state, const UpdateRefused& fact) {
  ASSIGN_OR_RETURN(FragmentState * fragment, FindOpen(state, fact));
  // Those that compare a round's updates judge what was committed. A part is
  // refused with its update, whether it has arrived or not.
  const bool committed = fragment->open->parts > 0
                             ? fragment->open->committed.contains(fact.worker)
                             : ComparesRound(fact.screen);
  RETURN_IF_ERROR(CheckKeyUnused(*fragment->open, fact, committed));
  fragment->open->committed.erase(fact.worker);
  fragment->withdrawn.erase(fact.worker);
  fragment->open->refused[fact.worker] = fact;
  return absl::OkStatus();
}

absl::Status EvolveRound(State& state, const UpdateWithdrawn& fact) {
  const std::optional<OpenRound>& last = state.fragments.back().open;
  if (!last.has_value() || last->parts == 0 || last->round != fact.round) {
    return absl::InvalidArgumentError(absl::StrCat(
        "round ", fact.round, " has no open part to withdraw an update from"));
  }
  uint32_t closed = 0;
  for (FragmentState& part : state.fragments) {
    if (!part.open.has_value()) {
      ++closed;
    } else if (part.open->committed.erase(fact.worker) > 0) {
      part.withdrawn[fact.worker] = fact.round;
    }
  }
  const auto is_withdrawn = [&fact](const RoundMember& member) {
    return member.worker == fact.worker;
  };
  if (state.released.has_value() &&
      std::erase_if(state.released->members, is_withdrawn) > 0) {
    state.released->incomplete.push_back({fact.worker, closed, state.parts});
    StopWaitingForOthers(state);
  }
  return absl::OkStatus();
}

absl::Status EvolveRound(State& state, const RoundClosed& fact) {
  ASSIGN_OR_RETURN(FragmentState * fragment, FindOpen(state, fact));
  const OpenRound& open = *fragment->open;
  if (open.parts > 0) RETURN_IF_ERROR(CheckOrderOfParts(state, fact));
  const std::string* previous = nullptr;
  for (const RoundMember& member : fact.members) {
    const auto committed = open.committed.find(member.worker);
    if (committed == open.committed.end() ||
        committed->second.value.digest != member.digest) {
      return Impossible(
          fact, absl::StrCat("member ", member.worker,
                             " has no committed update of that digest"));
    }
    if (previous != nullptr && member.worker <= *previous) {
      return Impossible(fact, "members are not in worker-name order");
    }
    if (member.weight == 0) {
      return Impossible(fact,
                        absl::StrCat("member ", member.worker, " weighs 0"));
    }
    previous = &member.worker;
  }

  // Who delivered goes on from theta: what was not folded is discarded.
  for (const auto& [name, lease] : open.leases) {
    const bool delivered =
        open.committed.count(name) != 0 || open.refused.count(name) != 0;
    WindowState& window = fragment->windows[name];
    window.carried_tokens = delivered ? 0 : lease.tokens;
    window.overlapped_steps = lease.overlap;
  }
  AccountForRound(state, *fragment);
  const bool later_part = IsLaterPart(state, fact.fragment);
  if (!later_part) Remember(*fragment, fact);
  for (const auto& [name, committed] : open.committed) {
    fragment->last_committed[name] = committed;
    fragment->last_committed[name].sketch.clear();
    fragment->last_refused.erase(name);
  }
  for (const auto& [name, refused] : open.refused) {
    fragment->last_refused[name] = refused;
    fragment->last_committed.erase(name);
  }
  if (!fact.IsVoid()) {
    fragment->voids = 0;
  } else if (fact.duration >= open.deadline) {
    ++fragment->voids;
  }
  if (open.parts > 0 && !later_part) {
    state.released = fact;
    StopWaitingForOthers(state);
  }
  if (fact.fragment + 1 == open.parts) state.released.reset();
  fragment->open.reset();
  if (!fact.IsVoid()) fragment->folding = fact;
  const auto arrives = [&state](const RoundMember& member) {
    return IsArriving(state.workers.at(member.worker));
  };
  if (!later_part && ThetaVersion(state) >= state.fragments.size() &&
      std::ranges::any_of(fact.members, arrives))
    ForgetNorms(state);
  CountMissedRound(state, fact);
  WatchRound(state, fact);
  ApplyWaitingSettings(state);
  return absl::OkStatus();
}

absl::Status EvolveRound(State& state, const VersionPublished& fact) {
  ASSIGN_OR_RETURN(FragmentState * fragment, FindFragment(state, fact));
  if (!fragment->folding.has_value() ||
      fragment->folding->round != fact.round) {
    return Impossible(fact, "no outer step of this round is pending");
  }
  if (fact.version != fragment->version + 1) {
    return Impossible(fact, absl::StrCat("version ", fact.version,
                                         " after version ", fragment->version));
  }
  const uint64_t tokens = FoldedTokensAfter(state, fact.fragment);
  if (fact.folded_tokens != tokens) {
    return Impossible(
        fact, absl::StrCat("trained tokens are ", tokens, ", not the recorded ",
                           fact.folded_tokens));
  }
  for (const RoundMember& member : fragment->folding->members) {
    WorkerState& worker = state.workers[member.worker];
    ++worker.rounds_folded;
    worker.fragment_tokens += member.tokens;
    worker.tokens_folded = worker.fragment_tokens / state.fragments.size();
    fragment->folded_tokens += member.tokens;
    // Every token trains all fragments: the first one says what became of it.
    if (fact.fragment == 0) {
      SettleData(state, member.worker,
                 fragment->last_committed.at(member.worker).value);
    }
  }
  for (const auto& [source, count] : fragment->folding->sources)
    state.data.sources[source] += count;
  state.folded_tokens = tokens;
  fragment->version = fact.version;
  fragment->former.push_back(fragment->digest);
  KeepNewest(fragment->former, kFormerDigests);
  fragment->digest = fact.digest;
  fragment->momentum_length = fragment->folding->momentum_length;
  fragment->folding.reset();
  return absl::OkStatus();
}

}  // namespace diloco
