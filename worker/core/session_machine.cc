#include "worker/core/session_machine.h"

#include <algorithm>
#include <limits>
#include <utility>

#include "absl/strings/str_cat.h"
#include "worker/core/round_phase.h"
#include "worker/core/schedule.h"

namespace diloco {
namespace {

using Kind = Action::Kind;

// What becomes of the steps of a round that is over. An update whose receipt
// has not come may have been in it.
std::string FateOf(const HeldFragment& held, bool carry) {
  const Window& window = held.window;
  return absl::StrCat(
      "round ", window.round,
      IsTaken(held) ? " closed before this worker's update was acknowledged; "
                      "unless it arrived in time, its "
                    : " closed without this worker; its ",
      window.steps, carry ? " steps are carried on" : " steps are dropped");
}

std::string OnTheWay(const HeldFragment& held) {
  return absl::StrCat("the update of round ", held.window.round,
                      " or its result is on the way");
}

bool WindowIsOver(const HeldFragment& held, const LeaseView& lease) {
  return IsTaken(held) || StepsToGo(held, lease) == 0;
}

bool HasUnsent(const HeldFragment& held) {
  return held.window.steps > 0 && !held.delivered();
}

// With a fixed number of overlapped steps, the merge overwrites them instead.
bool KeepsOverlap(const LocalState& local, const SyncRules& rules) {
  return rules.overlap == 0 && !rules.slip &&
         (rules.whole_rounds || local.fragments.size() == 1);
}

// How many steps are trained before the result of the window is there.
uint32_t StepsAhead(const HeldFragment& held, const SyncRules& rules) {
  if (held.window.last) return 0;
  if (held.window.overlap > 0) return held.window.overlap;
  // Not without end: what is trained on an old base gets staler.
  return rules.slip ? rules.overlap + held.window.steps_done : rules.overlap;
}

// A step may be trained while the update is under way.
bool MayRunAhead(const HeldFragment& held, const SyncRules& rules,
                 RoundPhase phase) {
  if (phase == RoundPhase::kOverlapping) {
    // A part that is merged already trains on until the others are.
    return !IsTaken(held) ||
           held.ahead.steps + held.window.merge_lead < held.window.overlap;
  }
  return held.window.overlap == 0 && IsTaken(held) &&
         held.ahead.steps < StepsAhead(held, rules);
}

// Its last update is on the way. Where nobody waits for results the fragments
// do not end at the same step: the others go on with theirs, and what is
// trained meanwhile is not this one's any more.
bool IsThrough(const HeldFragment& held, const SyncRules& rules) {
  return rules.slip && held.window.last && IsTaken(held);
}

// A newer version may be applied now.
bool MayCatchUp(const HeldFragment& held, const ViewInput& view,
                const SyncRules& rules, RoundPhase phase) {
  if (held.busy()) return false;
  return view.phase == RunPhase::kFinished || rules.slip ||
         (held.window.eager && held.state == SyncState::kAccepted) ||
         !MayRunAhead(held, rules, phase);
}

struct Part {
  const HeldFragment& held;
  const ViewInput::Fragment& seen;
};

// Versions come faster than it downloads them. It would never train if it kept
// catching up, so it makes an update on the version that it has.
bool IsOutrun(const HeldFragment& held, const SyncRules& rules) {
  return held.outrun >= kCatchUpAttempts && CountsWhenLate(rules.late) &&
         !held.delivered();
}

// It has work of an older version that counts in the round that is open.
bool StaysOnBase(const HeldFragment& held, const SyncRules& rules) {
  return (KeepsOldBase(rules.late) && HasUnsent(held)) || IsOutrun(held, rules);
}

bool IsWorking(const Part& part, const SyncRules& rules) {
  if (!part.seen.lease.has_value() || part.seen.lease->delivered) return false;
  const uint64_t base = part.seen.lease->base_version;
  return base == *part.held.version ||
         (base > *part.held.version && StaysOnBase(part.held, rules));
}

// How far a worker is on the run's axis of steps.
struct Standing {
  // As its windows say it: the furthest. One that outlasts rounds says nothing.
  int64_t step = 0;
  // This is the latest due step of a round whose result must come before the
  // next step. Other workers may take rounds of the same due step in any order.
  uint64_t waits_for = 0;
};

// Returns how far `steps` of this worker take it on the run's axis. A lease
// that began in mid-round has few steps for a whole round and would overstate
// that.
uint64_t RunSteps(const ViewInput& view, uint64_t steps) {
  uint64_t least = std::numeric_limits<uint64_t>::max();
  for (const ViewInput::Fragment& fragment : view.fragments) {
    const std::optional<LeaseView>& lease = fragment.lease;
    if (!lease.has_value() || lease->steps == 0) continue;
    least = std::min(least,
                     steps * std::max(1u, lease->round_steps) / lease->steps);
  }
  return least;
}

Standing StandingOf(const LocalState& local, const ViewInput& view,
                    const SyncRules& rules, RoundPhase phase) {
  Standing standing;
  for (uint32_t i = 0; i < local.fragments.size(); ++i) {
    const HeldFragment& held = local.fragments[i];
    const std::optional<LeaseView>& lease = view.fragments[i].lease;
    if (!lease.has_value() || lease->due_step == 0 || lease->steps == 0 ||
        lease->round != held.window.round) {
      continue;
    }
    const auto due = static_cast<int64_t>(lease->due_step);
    const uint64_t pace = std::max<uint64_t>(1, lease->round_steps);
    // The round's first part has closed, so the round waits for this one.
    if (!IsTaken(held) && KeepsOverlap(local, rules) &&
        !view.fragments[0].lease.has_value())
      standing.waits_for = std::max(standing.waits_for, lease->due_step);
    if (IsTaken(held)) {
      const uint64_t since = RunSteps(view, held.ahead.steps);
      standing.step =
          std::max(standing.step, due + static_cast<int64_t>(since));
      if (!MayRunAhead(held, rules, phase) && !IsThrough(held, rules)) {
        standing.waits_for = std::max(standing.waits_for, lease->due_step);
      }
    } else if (lease->window_steps == 0) {
      const uint64_t to_go = StepsToGo(held, *lease) * pace;
      const uint64_t left = to_go / lease->steps + (to_go % lease->steps != 0);
      standing.step = std::max(standing.step, due - static_cast<int64_t>(left));
    }
  }
  return standing;
}

// Its turn has come although its window is not full.
bool IsOverdue(const HeldFragment& held, const LeaseView& lease,
               const Standing& standing) {
  if (lease.due_step == 0 || held.window.steps == 0) return false;
  if (lease.due_step <= standing.waits_for) return true;
  // The steps of a last window end the run.
  return !lease.last && lease.window_steps == 0 &&
         standing.step >= static_cast<int64_t>(lease.due_step);
}

// Its round is due no later than one whose result this worker waits for, and it
// cannot be submitted without another step. Others may be waiting for it.
bool HoldsUpAwaited(const Part& part, const Standing& standing,
                    const SyncRules& rules) {
  const std::optional<LeaseView>& lease = part.seen.lease;
  if (!lease.has_value() || lease->due_step == 0) return false;
  // The overlap of its round before is not over yet. At the same due step,
  // equal workers all get here, and a step would make their result depend on
  // timing. Whoever is past that overlap submits the awaited fragment instead.
  // The parts of one round have no result without each other.
  if (IsTaken(part.held)) {
    return lease->round != part.held.window.round &&
           lease->due_step < standing.waits_for + (rules.whole_rounds ? 1 : 0);
  }
  return part.held.window.steps == 0 && lease->due_step <= standing.waits_for;
}

bool HasBegunAllLeases(const LocalState& local, const ViewInput& view) {
  return std::ranges::equal(
      local.fragments, view.fragments,
      [](const HeldFragment& held, const ViewInput::Fragment& seen) {
        return !seen.lease.has_value() ||
               seen.lease->round == held.window.round;
      });
}

// It takes on nothing new: no version, evaluation or round.
Action NextOfLeaving(const LocalState& local, const ViewInput& view,
                     const SyncRules& rules, RoundPhase phase) {
  Action action;
  action.kind = Kind::kLeave;
  // Some parts of an update do not count without the others.
  if (rules.whole_rounds && !HasBegunAllLeases(local, view)) return action;
  const bool may_take = !rules.whole_rounds || AllPartsHaveSteps(local, view);
  for (uint32_t i = 0; i < local.fragments.size(); ++i) {
    const Part part{local.fragments[i], view.fragments[i]};
    const Window& window = part.held.window;
    const bool at_work = part.held.version.has_value() && !part.seen.damaged &&
                         IsWorking(part, rules) &&
                         part.seen.lease->round == window.round &&
                         !part.held.delivered();
    // The view may show an update as delivered before its receipt is here.
    if (part.held.job == FragmentJob::kUpload ||
        (part.held.busy() && at_work)) {
      if (action.kind == Kind::kLeave) action.kind = Kind::kWait;
      continue;
    }
    if (!at_work) continue;
    action.fragment = i;
    if (may_take && WindowIsOver(part.held, *part.seen.lease)) {
      action.kind = Kind::kSubmit;
      return action;
    }
    if (view.leaving == Leaving::kAfterWindow &&
        (!rules.whole_rounds || phase == RoundPhase::kTraining)) {
      action.kind = Kind::kStep;
    } else if (may_take && window.steps > 0) {
      action.kind = Kind::kSubmit;
      action.reason =
          absl::StrCat("submitting ", window.steps, " steps of round ",
                       window.round, ", which has ", part.seen.lease->steps);
      return action;
    }
  }
  return action;
}

// Returns whether a part whose window is over waits for a later step.
bool AwaitsTurn(const HeldFragment& held, const LeaseView& lease,
                const ViewInput& view) {
  return view.leaving == Leaving::kNo &&
         (held.state == SyncState::kTraining ||
          held.state == SyncState::kDue) &&
         held.ahead.steps < std::min(lease.take_after, held.window.overlap);
}

// What a fragment asks for that nothing newer is published of: kBegin, kSubmit,
// kStep or kWait.
Action NextOfWindow(const Part& part, const ViewInput& view,
                    const SyncRules& rules, RoundPhase phase,
                    const Standing& standing) {
  Action action;
  const HeldFragment& held = part.held;
  const std::optional<LeaseView>& lease = part.seen.lease;
  const bool working = IsWorking(part, rules);
  const bool to_hand_in = working && lease->round == held.window.round &&
                          IsTaken(held) && !held.delivered() && !held.busy() &&
                          !AwaitsTurn(held, *lease, view);
  // A pause lets a round end, and its lease includes the overlap.
  if (!to_hand_in &&
      (view.phase == RunPhase::kRunning || phase == RoundPhase::kOverlapping) &&
      MayRunAhead(held, rules, phase)) {
    action.kind = Kind::kStep;
    return action;
  }
  // Its round has closed without it. Where merges slip, it need not wait for
  // the result any more than a member does.
  if (held.job == FragmentJob::kDownload && rules.slip && lease.has_value() &&
      held.window.round != 0 && !IsTaken(held) &&
      held.window.steps_done < lease->steps + rules.overlap) {
    action.kind = Kind::kStep;
    return action;
  }
  if (held.busy()) {
    action.reason = OnTheWay(held);
    return action;
  }
  if (!working) {
    action.reason = lease.has_value() && lease->delivered
                        ? absl::StrCat("update of round ", lease->round,
                                       " is submitted; waiting for the others")
                        : "no lease in the open round";
    return action;
  }
  if (held.window.round != lease->round) {
    // On the same base: the round before was void. What was delivered into it
    // is discarded, and so is what was refused.
    const bool carry = held.window.round == 0 ||
                       (HasUnsent(held) && CountsWhenLate(rules.late));
    action.kind = Kind::kBegin;
    action.carry = carry;
    if (held.window.round != 0 && HasUnsent(held)) {
      action.reason = FateOf(held, carry);
    }
    return action;
  }
  if (held.delivered()) {
    action.reason = absl::StrCat("update of round ", lease->round,
                                 " is answered; waiting for the others");
    return action;
  }
  if (held.state == SyncState::kDue && !to_hand_in) return action;
  if (WindowIsOver(held, *lease)) {
    action.kind = Kind::kSubmit;
  } else if (IsOverdue(held, *lease, standing)) {
    action.kind = Kind::kSubmit;
    // Merges that slip may shorten every window.
    if (!rules.slip) {
      action.reason =
          absl::StrCat("submitting ", held.window.steps, " steps of round ",
                       lease->round, ", ", StepsToGo(held, *lease),
                       " early, because this fragment is due");
    }
  } else {
    action.kind = Kind::kStep;
  }
  return action;
}

std::string Named(std::string reason, uint32_t fragment, size_t fragments) {
  if (fragments == 1 || reason.empty()) return reason;
  return absl::StrCat(reason, " (fragment ", fragment, ")");
}

bool EvalIsDue(const LocalState& local, const ViewInput::Eval& eval) {
  const auto& done = local.evaluated;
  if (std::find(done.begin(), done.end(), eval.slice) != done.end()) {
    return false;
  }
  if (eval.versions.empty()) {
    return eval.version == *local.fragments[0].version;
  }
  return std::equal(eval.versions.begin(), eval.versions.end(),
                    local.fragments.begin(), local.fragments.end(),
                    [](uint64_t version, const HeldFragment& held) {
                      return version == held.version;
                    });
}

}  // namespace

bool NeedsAnotherLease(const LocalState& local, const ViewInput& view,
                       const SyncRules& rules) {
  if (!KeepsOverlap(local, rules)) return false;
  for (size_t i = 0; i < local.fragments.size(); ++i) {
    const HeldFragment& held = local.fragments[i];
    const std::optional<LeaseView>& lease = view.fragments[i].lease;
    const bool overlapped =
        (held.ahead.steps > 0 && held.state != SyncState::kRefused) ||
        (held.window.round == 0 && held.window.steps_done > 0);
    const bool missed =
        rules.whole_rounds && CountsWhenLate(rules.late) && HasUnsent(held) &&
        (!lease.has_value() || lease->round != held.window.round);
    if (overlapped || missed) return true;
  }
  return false;
}

uint32_t UnsubmittedSteps(const LocalState& local, const SyncRules& rules) {
  uint32_t most = 0;
  for (const HeldFragment& held : local.fragments) {
    const bool kept =
        KeepsOverlap(local, rules) && held.state != SyncState::kRefused;
    most = std::max(most, (held.delivered() ? 0 : held.window.steps) +
                              (kept ? held.ahead.steps : 0));
  }
  return most;
}

bool AwaitsResult(const HeldFragment& fragment, uint64_t version) {
  return fragment.delivered() && version <= fragment.window.base_version;
}

bool IsTaken(const HeldFragment& fragment) {
  return fragment.state != SyncState::kTraining;
}

bool WindowFits(uint32_t steps, double step_seconds, double hand_in_seconds,
                absl::Duration left) {
  if (step_seconds <= 0 || hand_in_seconds <= 0) return false;
  return steps * step_seconds + hand_in_seconds <= absl::ToDoubleSeconds(left);
}

uint32_t StepsToGo(const HeldFragment& fragment, const LeaseView& lease) {
  const Window& window = fragment.window;
  uint32_t left = lease.steps - std::min(lease.steps, window.steps_done);
  if (lease.window_steps > 0) {
    left = std::min(
        left, lease.window_steps - std::min(lease.window_steps, window.steps));
  }
  return left;
}

uint32_t StepsAhead(const LocalState& local, const ViewInput& view,
                    const SyncRules& rules) {
  uint32_t ahead = 0;
  uint32_t longest = 0;
  uint32_t most = std::numeric_limits<uint32_t>::max();
  for (size_t i = 0; i < local.fragments.size(); ++i) {
    const HeldFragment& held = local.fragments[i];
    if (IsTaken(held)) {
      const uint32_t allowed = StepsAhead(held, rules);
      const uint32_t left = allowed - std::min(allowed, held.ahead.steps);
      most = std::min(most, left);
      // They must be trained before its result can be merged.
      if (!rules.slip) ahead = std::max(ahead, left);
    }
    const std::optional<LeaseView>& lease = view.fragments[i].lease;
    if (!lease.has_value()) continue;
    longest = std::max(longest, lease->steps);
    if (lease->delivered || IsTaken(held)) continue;
    const bool begun = held.window.round == lease->round;
    const uint32_t to_go = begun ? StepsToGo(held, *lease) : lease->steps;
    ahead = std::max(ahead, to_go);
    most = std::min(most, to_go + rules.overlap + lease->overlap);
  }
  return rules.slip ? std::max(ahead, longest) : std::min(ahead, most);
}

namespace {

std::optional<Action> NextPull(const LocalState& local, const ViewInput& view) {
  Action action;
  const size_t fragments = local.fragments.size();
  for (uint32_t i = 0; i < fragments; ++i) {
    const ViewInput::Fragment& seen = view.fragments[i];
    if (local.fragments[i].version.has_value() && !seen.damaged) continue;
    action.kind = Kind::kPull;
    action.fragment = i;
    action.version = seen.version;
    action.reason =
        seen.damaged ? Named(absl::StrCat("the copy of version ", seen.version,
                                          " is not the one published"),
                             i, fragments)
                     : "loading the global model";
    return action;
  }
  return std::nullopt;
}

std::optional<Action> NextMerge(const LocalState& local, const ViewInput& view,
                                const SyncRules& rules, RoundPhase phase) {
  Action action;
  const size_t fragments = local.fragments.size();
  for (uint32_t i = 0; i < fragments; ++i) {
    const HeldFragment& held = local.fragments[i];
    const uint64_t version = view.fragments[i].version;
    if (version <= *held.version) continue;
    if (held.busy() && view.phase == RunPhase::kFinished) {
      action.reason = Named(OnTheWay(held), i, fragments);
      return action;
    }
    if (!MayCatchUp(held, view, rules, phase)) continue;
    // A newer round on the same base: the one before was void.
    const std::optional<LeaseView>& lease = view.fragments[i].lease;
    const bool passed = view.phase == RunPhase::kFinished ||
                        (lease.has_value() && lease->round > held.window.round);
    if (AwaitsResult(held, version) && !passed) continue;
    // With no seat in an open round it takes the version in, as under carry.
    if (StaysOnBase(held, rules) && IsWorking({held, view.fragments[i]}, rules))
      continue;
    // Between two rounds, it waits for its next lease. That comes only once the
    // last part has advanced as far as this one.
    const bool mid_sync = rules.whole_rounds && StaysOnBase(held, rules) &&
                          version + *local.fragments.back().version >
                              view.fragments.back().version + *held.version;
    if ((IsOutrun(held, rules) || mid_sync) && !lease.has_value() &&
        (view.evals.empty() || view.leaving != Leaving::kNo) &&
        view.phase == RunPhase::kRunning) {
      continue;
    }
    const bool unsent = HasUnsent(held);
    action.kind = Kind::kCatchUp;
    action.fragment = i;
    action.version = version;
    action.carry = unsent && CountsWhenLate(rules.late);
    action.reason =
        Named(unsent && held.window.round != 0
                  ? FateOf(held, action.carry)
                  : absl::StrCat("version ", version, " is published"),
              i, fragments);
    return action;
  }
  return std::nullopt;
}

// What a fragment needs done comes first, then one that must wait; a step is
// one of all. One that nothing is asked of, as its rounds are over or were
// opened without this worker, holds up no other.
Action NextOfWindows(const LocalState& local, const ViewInput& view,
                     const SyncRules& rules, RoundPhase phase) {
  Action action = {.kind = Kind::kStep};
  const size_t fragments = local.fragments.size();
  const Standing standing = StandingOf(local, view, rules, phase);
  bool steps = false;
  bool must_step = false;
  std::optional<Action> idle;
  for (uint32_t i = 0; i < fragments; ++i) {
    const Part part{local.fragments[i], view.fragments[i]};
    Action next = NextOfWindow(part, view, rules, phase, standing);
    // A full part trains on until the whole update can be taken.
    if (next.kind == Kind::kSubmit && rules.whole_rounds &&
        !IsTaken(part.held) && !AllPartsHaveSteps(local, view))
      next.kind = Kind::kStep;
    if (next.kind == Kind::kSubmit &&
        AwaitsTurn(part.held, *part.seen.lease, view))
      next.kind = Kind::kDefer;
    if (next.kind == Kind::kStep) {
      steps = true;
      must_step |= HoldsUpAwaited(part, standing, rules);
      continue;
    }
    if (next.kind == Kind::kWait && action.kind == Kind::kWait) continue;
    next.fragment = i;
    next.reason = Named(std::move(next.reason), i, fragments);
    if (next.kind == Kind::kWait &&
        (IsThrough(part.held, rules) ||
         (!part.seen.lease.has_value() && !IsTaken(part.held)))) {
      if (!idle.has_value()) idle = std::move(next);
      continue;
    }
    action = std::move(next);
    if (action.kind != Kind::kWait) return action;
  }
  if (must_step) return {.kind = Kind::kStep};
  if (action.kind == Kind::kStep && !steps && idle.has_value()) return *idle;
  return action;
}

// Returns the first part that awaits its turn, if it must be taken before that
// turn instead of the step or the wait that is `next`.
std::optional<uint32_t> PartOutOfTurn(const LocalState& local,
                                      const ViewInput& view,
                                      const SyncRules& rules, RoundPhase phase,
                                      const Action& next) {
  if (!view.may_overlap ||
      (next.kind != Kind::kStep && next.kind != Kind::kWait))
    return std::nullopt;
  for (uint32_t i = 0; i < local.fragments.size(); ++i) {
    const Part part{local.fragments[i], view.fragments[i]};
    const Window& window = part.held.window;
    if (part.held.state != SyncState::kDue || part.held.busy() ||
        !IsWorking(part, rules) || part.seen.lease->round != window.round)
      continue;
    // A replay has no due steps, and takes each part where its record does.
    if (part.seen.lease->due_step == 0) break;
    const bool link_is_idle =
        std::ranges::count(local.fragments, FragmentJob::kUpload,
                           &HeldFragment::job) == 0;
    // The results come in order, so a wait for an earlier one will end. So will
    // a wait for the last round's downloads. Any other may be for this part.
    const bool wait_ends =
        phase == RoundPhase::kOverlapping
            ? next.fragment < i
            : std::ranges::any_of(local.fragments, [&](const HeldFragment& of) {
                return of.busy() && of.window.round != window.round;
              });
    if ((window.eager && link_is_idle) ||
        (next.kind == Kind::kWait && !wait_ends))
      return i;
    break;
  }
  return std::nullopt;
}

// Returns `merge`, or first the end of another part's window. A result can come
// before the overlap has begun, and its timing must not decide when it merges.
Action AfterWindowsEnd(const Action& merge, const LocalState& local,
                       const ViewInput& view, const SyncRules& rules,
                       RoundPhase phase) {
  const Window& window = local.fragments[merge.fragment].window;
  if (!KeepsOverlap(local, rules)) return merge;
  const Action next = NextOfWindows(local, view, rules, phase);
  const HeldFragment& other = local.fragments[next.fragment];
  const bool ends = (next.kind == Kind::kDefer || next.kind == Kind::kSubmit) &&
                    !IsTaken(other) && other.window.round == window.round;
  return ends ? next : merge;
}

bool CanStillSubmit(const ViewInput& view) {
  return view.phase == RunPhase::kRunning ||
         std::ranges::any_of(
             view.fragments, [](const ViewInput::Fragment& seen) {
               return seen.lease.has_value() && !seen.lease->delivered;
             });
}

}  // namespace

Action NextAction(const LocalState& local, const ViewInput& view,
                  const SyncRules& rules) {
  const RoundPhase phase = PhaseOf(local, view);
  const bool drains = view.leaving != Leaving::kNo;
  const bool finished = view.phase == RunPhase::kFinished;
  const Action finish = {.kind = Kind::kFinish,
                         .reason = "the run is finished"};
  const auto with_data = [&view](const Action& next) -> Action {
    if (next.kind != Kind::kStep || view.has_data) return next;
    return {.wants_data = true, .reason = "waiting for data to be leased"};
  };
  if (drains) {
    if (finished) return finish;
    if (!NeedsAnotherLease(local, view, rules))
      return with_data(NextOfLeaving(local, view, rules, phase));
    if (NextPull(local, view) || !CanStillSubmit(view))
      return {.kind = Kind::kLeave};
    // The worker merges, begins the next lease and submits, without a step. Its
    // receipts come first, because they may show that no steps are left.
    const std::optional<Action> merge = NextMerge(local, view, rules, phase);
    if (merge && phase != RoundPhase::kSubmitting) return *merge;
    const Action next = NextOfWindows(local, view, rules, phase);
    return next.kind == Kind::kStep ? Action{} : next;
  }
  if (const auto pull = NextPull(local, view)) return *pull;
  if (const auto merge = NextMerge(local, view, rules, phase))
    return AfterWindowsEnd(*merge, local, view, rules, phase);
  if (local.probe_due && !finished)
    return {.kind = Kind::kProbe, .version = ThetaVersion(local)};
  for (const ViewInput::Eval& eval : view.evals) {
    if (!EvalIsDue(local, eval)) continue;
    return {
        .kind = Kind::kEvaluate, .version = eval.version, .slice = eval.slice};
  }
  if (finished) return finish;
  const Action next = NextOfWindows(local, view, rules, phase);
  if (const auto part = PartOutOfTurn(local, view, rules, phase, next))
    return {.kind = Kind::kSubmit, .fragment = *part};
  return with_data(next);
}

uint64_t ThetaVersion(const LocalState& local) {
  uint64_t sum = 0;
  for (const HeldFragment& fragment : local.fragments) {
    sum += fragment.version.value_or(0);
  }
  return sum;
}

double ProgressOfNextStep(const LocalState& local) {
  double furthest = 0;
  for (const HeldFragment& fragment : local.fragments) {
    const Window& window = fragment.window;
    furthest = std::max(
        furthest, ProgressAtStep(window.progress, window.progress_step,
                                 window.steps_done + fragment.ahead.steps));
  }
  return furthest;
}

}  // namespace diloco
