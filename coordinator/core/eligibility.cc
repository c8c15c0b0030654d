#include "coordinator/core/eligibility.h"

#include <algorithm>
#include <optional>
#include <utility>

#include "coordinator/core/evolve_round.h"
#include "coordinator/core/leases.h"
#include "coordinator/core/mixture.h"
#include "coordinator/core/overlap.h"
#include "coordinator/core/pace.h"
#include "coordinator/core/text_pieces.h"

namespace diloco {
namespace {

std::vector<std::string> Undelivered(const State& state, const OpenRound& open,
                                     bool late) {
  std::vector<std::string> names;
  if (late && open.late.empty()) return names;
  // Every event asks this. All maps are in name order, so none is searched.
  auto committed = open.committed.begin();
  auto worker = state.workers.begin();
  const auto reaches = [](auto& entry, const auto& map,
                          const std::string& name) {
    while (entry != map.end() && entry->first < name) ++entry;
    return entry != map.end() && entry->first == name;
  };
  for (const auto& [name, lease] : open.leases) {
    if (open.late.contains(name) == late &&
        !reaches(committed, open.committed, name) &&
        reaches(worker, state.workers, name) &&
        worker->second.membership == Membership::kActive &&
        !open.refused.contains(name)) {
      names.push_back(name);
    }
  }
  return names;
}

// Returns whether the worker has yet to download the model, or to catch up for
// the first time with what was published during that download.
bool IsDownloading(const State& state, const Soft& soft,
                   const std::string& worker) {
  const auto found = soft.workers.find(worker);
  if (found == soft.workers.end()) return false;
  const Soft::Worker& of = found->second;
  return std::any_of(
      of.windows.begin(), of.windows.end(), [&](const auto& entry) {
        const auto& [fragment, window] = entry;
        if (!window.digest.has_value()) return true;
        const auto pulled = of.pulled.find(fragment);
        return of.starts_cold && window.steps == 0 &&
               pulled != of.pulled.end() && window.version == pulled->second &&
               fragment < state.fragments.size() &&
               window.version + 1 < state.fragments[fragment].version;
      });
}

bool IsUnprobed(const Soft& soft, const std::string& worker) {
  const auto found = soft.workers.find(worker);
  return found != soft.workers.end() && found->second.starts_cold &&
         found->second.step_seconds <= 0;
}

bool IsTimingSteps(const Soft& soft, const std::string& worker) {
  const WindowReport* const report = NewestReport(soft, 0, worker);
  return IsUnprobed(soft, worker) && report != nullptr &&
         report->leased_steps > 0;
}

// Returns whether the fragments are still opening their first rounds, and one
// of those waits for the worker. All of them do in that case.
bool StartsWithTheRun(const State& state, const std::string& worker) {
  bool opening = false;
  bool waited_for = false;
  for (const FragmentState& fragment : state.fragments) {
    opening |= fragment.last_round < fragment.first_round;
    waited_for |= fragment.open.has_value() &&
                  fragment.open->round == fragment.first_round &&
                  fragment.open->leases.count(worker) != 0 &&
                  fragment.open->late.count(worker) == 0;
  }
  return opening && waited_for;
}

// A worker whose downloads take most of a round would need very long to catch
// up, so one round waits for it. A slow worker is not worth that to a run that
// keeps pace.
bool NeedsRoundToWait(const RoundContext& round, const std::string& worker) {
  constexpr double kMostOfRound = 0.65;
  if (round.of().open.has_value()) return false;
  const Pace own = PaceOf(round, worker, Situation::kSteady);
  std::vector<Pace> members;
  for (const auto& [name, other] : round.state.workers) {
    const Pace pace = PaceOf(round, name, Situation::kSteady);
    if (other.rounds_missed == 0 && pace.measured()) members.push_back(pace);
  }
  if (members.empty()) return false;
  const auto [fastest, slowest] = std::ranges::minmax(members, {}, &Pace::step);
  if (round.rules.keeps_pace &&
      (!own.measured() || own.step > 2 * fastest.step))
    return false;
  const Pace& setter = round.rules.by_speed ? fastest : slowest;
  double most = kMostOfRound;
  if (round.rules.keeps_pace) {
    // The larger the worker's share of all steps, the sooner a wait pays off.
    double others = 0;
    for (const Pace& member : members) others += 1 / member.step;
    most *= others / (others + 1 / own.step);
  }
  return own.Sync() > most * setter.Finish(round.policy.interval);
}

// A draining worker needs one more lease for the steps that have overlapped a
// sync or missed a pipelined round.
bool MayHoldSteps(const RoundContext& round, const std::string& worker) {
  const WindowState window = round.parts().back().WindowOf(worker);
  return window.overlapped_steps > 0 ||
         (round.state.parts > 1 && round.rules.keeps_late_work &&
          window.carried_tokens > 0);
}

std::optional<Eligibility::Cause> CauseToSkip(const RoundContext& round,
                                              const std::string& name,
                                              const WorkerState& worker) {
  using Cause = Eligibility::Cause;
  if (worker.membership == Membership::kLost) return Cause::kLost;
  if (worker.draining && !MayHoldSteps(round, name)) return Cause::kDraining;
  if (IsSuspect(round.policy, round.soft, name, round.now))
    return Cause::kSuspect;
  if (HasOnlyDroppedFiles(round.policy, worker)) return Cause::kNoShare;
  // Leaving and the last evaluation need no text, and new weights may need
  // other text. A worker that times its steps has its text, but has yet to say
  // so.
  if (LacksText(round.policy, round.state, round.soft, name) &&
      !worker.draining && !AllRoundsDone(round) &&
      !MixtureIsChanging(round.state))
    return IsTimingSteps(round.soft, name) ? Cause::kUnprobed
                                           : Cause::kWithoutText;
  if (round.rules.needs_probe && IsUnprobed(round.soft, name))
    return Cause::kUnprobed;
  if (round.state.started && IsDownloading(round.state, round.soft, name) &&
      !StartsWithTheRun(round.state, name))
    return Cause::kDownloading;
  if (IsCatchingUp(round, name) && !NeedsRoundToWait(round, name))
    return Cause::kDownloading;
  return std::nullopt;
}

}  // namespace

bool WasHeard(const Soft& soft, const std::string& worker) {
  const auto found = soft.workers.find(worker);
  return found != soft.workers.end() && found->second.last_heard.has_value();
}

bool IsSuspect(const Policy& policy, const Soft& soft,
               const std::string& worker, Instant now) {
  return now - LastHeard(soft, worker) >=
         (WasHeard(soft, worker) ? policy.suspect_after : policy.lease);
}

bool IsCatchingUp(const RoundContext& round, const std::string& worker) {
  const auto found = round.soft.workers.find(worker);
  // Without an overlap, the link is idle for long enough to catch up at once.
  if (found == round.soft.workers.end() || !found->second.entering ||
      !found->second.downloading || LargestOverlap(round.policy) == 0)
    return false;
  // The version that has just been published does not count, nor the one that
  // is on its way.
  return VersionsBehind(round, worker) > 2;
}

const char* StandingOf(const Policy& policy, const State& state,
                       const Soft& soft, const std::string& worker,
                       Instant now) {
  const auto found = state.workers.find(worker);
  if (found == state.workers.end()) return "unknown";
  if (found->second.membership == Membership::kActive &&
      IsSuspect(policy, soft, worker, now)) {
    return "suspect";
  }
  if (!found->second.refusal.empty()) return "refused";
  return MembershipName(found->second.membership);
}

Eligibility WhoIsEligible(const RoundContext& round) {
  Eligibility result;
  std::vector<std::string> downloading;
  for (const auto& [name, worker] : round.state.workers) {
    if (worker.membership == Membership::kLeft ||
        worker.membership == Membership::kEvicted)
      continue;
    const auto cause = CauseToSkip(round, name, worker);
    if (!cause.has_value()) {
      result.workers.push_back(name);
    } else if (*cause == Eligibility::Cause::kDownloading) {
      downloading.push_back(name);
    } else {
      result.skipped.push_back({name, *cause});
    }
  }
  // A round waits for downloads only if nobody else could train.
  if (result.workers.empty()) std::swap(result.workers, downloading);
  for (std::string& name : downloading)
    result.skipped.push_back(
        {std::move(name), Eligibility::Cause::kDownloading});
  return result;
}

size_t WorkersToOpen(const RoundContext& round) {
  if (round.state.started) return 1;
  // Sites that start together finish timing their steps at nearly the same
  // moment. The first would otherwise get the whole round and its evaluation,
  // so it idles for up to this many steps.
  constexpr double kMostIdleSteps = 2;
  const auto may_idle = [&round](const std::string& name) {
    const auto found = round.soft.workers.find(name);
    return found != round.soft.workers.end() &&
           round.now - found->second.stall.moved_at <
               absl::Seconds(kMostIdleSteps * found->second.step_seconds);
  };
  const size_t needed = std::max(1U, round.policy.wait_for);
  const Eligibility all = WhoIsEligible(round);
  if (all.workers.size() < needed ||
      !std::ranges::all_of(all.workers, may_idle))
    return needed;
  return all.workers.size() + static_cast<size_t>(std::ranges::count(
                                  all.skipped, Eligibility::Cause::kUnprobed,
                                  &Eligibility::Skip::cause));
}

Hold WhatHoldsRound(const RoundContext& round) {
  const State& state = round.state;
  if (state.finished) return Hold::kFinished;
  if (RoundsOver(round)) return Hold::kLastRoundOver;
  if (state.paused) return Hold::kPaused;
  const auto is_under_way = [](const FragmentState& part) {
    return part.open || part.folding;
  };
  if (std::ranges::any_of(round.parts(), is_under_way))
    return Hold::kOtherFragments;
  if (!round.soft.no_room.empty()) return Hold::kNoRoom;
  const bool changing = state.settings.in_force != state.settings.accepted ||
                        state.settings.restart_due;
  if (changing && !NoRoundOpen(state)) return Hold::kSettingsChange;
  if (WhoIsEligible(round).workers.size() < WorkersToOpen(round))
    return Hold::kTooFewWorkers;
  return Hold::kNone;
}

std::vector<std::string> WaitedFor(const State& state, const OpenRound& open) {
  return Undelivered(state, open, /*late=*/false);
}

std::vector<std::string> LateWorkers(const State& state,
                                     const OpenRound& open) {
  return Undelivered(state, open, /*late=*/true);
}

std::vector<std::string> Joiners(const RoundContext& round) {
  const auto has_lease = [&](const std::string& name) {
    return round.open().leases.contains(name);
  };
  // Every event asks this, and almost always all active workers have a lease.
  if (std::ranges::all_of(round.state.workers, [&](const auto& worker) {
        return worker.second.membership != Membership::kActive ||
               has_lease(worker.first);
      })) {
    return {};
  }
  std::vector<std::string> joiners = WhoIsEligible(round).workers;
  std::erase_if(joiners, has_lease);
  return joiners;
}

}  // namespace diloco
