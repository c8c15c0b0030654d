#include "worker/core/round_machine.h"

#include <algorithm>
#include <utility>

#include "common/base/logging.h"

namespace diloco {
namespace {

using State = SyncState;

HeldFragment& RequireInDoubt(HeldFragment& held) {
  DILOCO_CHECK(held.state == State::kTaken || held.state == State::kLate)
      << "no update of round " << held.window.round << " awaits an answer";
  return held;
}

// Moves the steps since the take into the window.
void JoinWindows(HeldFragment& held) {
  const Window ahead = std::exchange(held.ahead, {});
  held.window.tokens += ahead.tokens;
  held.window.steps += ahead.steps;
  held.window.loss_sum += ahead.loss_sum;
  held.window.losses += ahead.losses;
  held.window.lr_sum += ahead.lr_sum;
  held.window.grad_norm_sum += ahead.grad_norm_sum;
}

// A last call cuts the overlap as much as it cuts the lease.
void FollowLastCall(const LeaseView& lease, Window& window) {
  if (lease.window_steps != kLastCallSteps || window.steps_done >= lease.steps)
    return;
  window.overlap = std::min<uint64_t>(
      window.overlap,
      (uint64_t{lease.overlap} * window.steps_done / lease.steps) + 1);
  window.merge_lead = 0;
}

// Records the version and round that train on the data from `position` on.
void MarkPlace(HeldFragment& held, uint64_t position) {
  std::vector<Stretch>& stretches = held.stretches;
  const Stretch now{position, held.version.value_or(0), held.window.round};
  if (!stretches.empty() && stretches.back().version == now.version) {
    if (stretches.back().round == now.round) return;
    if (stretches.back().begin == position) {
      stretches.back().round = now.round;
      return;
    }
  }
  if (stretches.size() == kMaxStretches) stretches.erase(stretches.begin());
  stretches.push_back(now);
}

MergeEffect EffectOfMerge(const HeldFragment& held, const CatchUpPlan& plan) {
  if (plan.carry) return {MergeEffect::Mode::kCarry, plan.mix};
  const bool accepted = held.state == State::kAccepted;
  if (accepted && !held.window.last && held.overwritable.has_value() &&
      held.ahead.steps > *held.overwritable) {
    return {MergeEffect::Mode::kMixTaken, plan.mix};
  }
  const uint32_t steps = held.ahead.steps + (accepted ? 0 : held.window.steps);
  return {MergeEffect::Mode::kMix, plan.mix, (1.0 - plan.mix) * steps};
}

}  // namespace

uint32_t RoundMachine::Begun(const LeaseView& lease, bool carry,
                             const SyncRules& rules) {
  HeldFragment& held = state_.fragments[lease.fragment];
  Window& window = held.window;
  DILOCO_CHECK(window.round != lease.round) << "round begun twice";
  JoinWindows(held);
  uint32_t discarded = 0;
  if (!carry || held.delivered()) discarded = std::exchange(window, {}).steps;
  // Steps that were trained before any lease came belong to this one.
  if (window.round != 0) window.steps_done = 0;
  // This count bounds the next overlap, which must not grow with each round.
  if (rules.slip) window.steps_done = std::min(window.steps_done, lease.steps);
  window.round = lease.round;
  window.base_version = lease.base_version;
  window.last = lease.last;
  window.overlap = lease.last ? 0 : lease.overlap;
  window.merge_lead = lease.merge_lead;
  window.eager = lease.eager;
  window.progress = lease.progress;
  window.progress_step = lease.progress_step;
  held.state = State::kTraining;
  return discarded;
}

void RoundMachine::StepBegun(absl::Span<const LeaseView> leases,
                             uint64_t position) {
  for (const LeaseView& lease : leases) {
    if (lease.fragment >= state_.fragments.size()) continue;
    // A change of the settings may have moved the schedule.
    Window& window = state_.fragments[lease.fragment].window;
    if (lease.round != window.round) continue;
    window.progress = lease.progress;
    window.progress_step = lease.progress_step;
  }
  for (HeldFragment& held : state_.fragments) MarkPlace(held, position);
}

void RoundMachine::Stepped(const Step& step) {
  state_.progress = step.progress;
  for (HeldFragment& held : state_.fragments) {
    Window& window = IsTaken(held) ? held.ahead : held.window;
    ++window.steps_done;
    ++window.steps;
    window.tokens += step.tokens;
    window.lr_sum += step.lr;
    window.grad_norm_sum += step.grad_norm;
    if (!step.loss.has_value()) continue;
    window.loss_sum += *step.loss;
    ++window.losses;
  }
}

void RoundMachine::Deferred(const LeaseView& lease) {
  HeldFragment& held = state_.fragments[lease.fragment];
  DILOCO_CHECK(held.window.round == lease.round && !IsTaken(held))
      << "no window of round " << lease.round << " can end";
  FollowLastCall(lease, held.window);
  held.state = State::kDue;
}

bool RoundMachine::Taken(const LeaseView& lease, const SyncRules& rules) {
  HeldFragment& held = state_.fragments[lease.fragment];
  Window& window = held.window;
  DILOCO_CHECK(window.round == lease.round && !held.delivered())
      << "no update of round " << lease.round << " can be taken";
  FollowLastCall(lease, window);
  const State before = std::exchange(held.state, State::kTaken);
  if (before != State::kTraining && before != State::kDue) return false;
  held.overwritable.reset();
  if (window.overlap == 0 && !rules.slip) return false;
  // Overwriting the overlap would lose too much of a straggler's short lease.
  held.overwritable = lease.steps < lease.round_steps ? 0 : rules.overlap;
  return true;
}

void RoundMachine::WriteFailed(uint32_t fragment) {
  HeldFragment& held = RequireInDoubt(state_.fragments[fragment]);
  held.window.overlap -= std::min(held.window.overlap, held.ahead.steps);
  JoinWindows(held);
  held.state = State::kTraining;
}

ResidualFate RoundMachine::Accepted(uint32_t fragment,
                                    absl::Span<const Stretch> sent) {
  HeldFragment& held = RequireInDoubt(state_.fragments[fragment]);
  held.state = State::kAccepted;
  std::erase_if(held.stretches, [sent](const Stretch& stretch) {
    return std::ranges::find(sent, stretch) != sent.end();
  });
  return ResidualFate::kCommit;
}

ResidualFate RoundMachine::Refused(uint32_t fragment) {
  HeldFragment& held = state_.fragments[fragment];
  DILOCO_CHECK(IsTaken(held)) << "an update was refused before its take";
  const bool settled = held.delivered();
  held.state = State::kRefused;
  return settled ? ResidualFate::kUnchanged : ResidualFate::kRollBack;
}

ResidualFate RoundMachine::Late(uint32_t fragment) {
  HeldFragment& held = RequireInDoubt(state_.fragments[fragment]);
  held.state = State::kLate;
  // More steps would make the worker late for the next round too.
  held.window.overlap = 0;
  return ResidualFate::kRollBack;
}

ResidualFate RoundMachine::Withdrawn(uint32_t fragment,
                                     absl::Span<const Stretch> sent) {
  HeldFragment& held = state_.fragments[fragment];
  DILOCO_CHECK(held.delivered()) << "an unanswered update was withdrawn";
  held.state = State::kTaken;
  held.window.overlap = 0;
  if (held.stretches.size() + sent.size() <= kMaxStretches)
    held.stretches.insert(held.stretches.begin(), sent.begin(), sent.end());
  // The residual is that of an update which will now be sent again in full.
  return ResidualFate::kClear;
}

CatchUpPlan PlanCatchUp(const HeldFragment& held, uint64_t newest, bool carry,
                        const SyncRules& rules) {
  const auto mix = static_cast<float>(rules.mix);
  // A run ends on the global model itself.
  if (held.delivered()) return {newest, false, held.window.last ? 0 : mix};
  // What earlier merges have mixed into the weights stays through a round
  // without this worker, unless discarded steps are in the weights too.
  const bool idle = held.version.has_value() && held.window.steps == 0;
  return {newest, carry || (idle && mix > 0), 0};
}

MergeEffect RoundMachine::Merged(uint32_t fragment, uint64_t version,
                                 CatchUpPlan& plan, const SyncRules& rules) {
  HeldFragment& held = state_.fragments[fragment];
  Window& window = held.window;
  held.version = version;
  state_.evaluated.clear();
  // An update of an older base counts in a later version. Until that version,
  // the weights stay as they are.
  if (AwaitsResult(held, version) && !AwaitsResult(held, plan.newest))
    return {MergeEffect::Mode::kMix, /*mix=*/1};
  const MergeEffect effect = EffectOfMerge(held, plan);
  // Further steps would stay in this part, although they are trained on other
  // parts that are about to be discarded or carried.
  if (window.round != 0 && held.state != State::kAccepted) {
    for (HeldFragment& part : state_.fragments) {
      if (part.window.round == window.round) part.window.overlap = 0;
    }
  }
  // Only a fixed number of overlapped steps counts although it is overwritten.
  if (effect.mode == MergeEffect::Mode::kMix && plan.mix == 0 &&
      (rules.slip || held.overwritable.has_value() ||
       (rules.whole_rounds && rules.overlap == 0))) {
    held.ahead = {};
  }
  if (plan.carry) {
    window.steps_done =
        held.ahead.steps_done + (window.round == 0 ? window.steps_done : 0);
    window.round = 0;
    JoinWindows(held);
  } else {
    window = held.delivered() && !window.last ? held.ahead : Window{};
    held.ahead = {};
  }
  held.state = State::kTraining;
  held.overwritable.reset();
  // The worker had no part in the next version, so its weights stay on top.
  plan.carry = plan.carry || plan.mix > 0 || window.steps > 0;
  return effect;
}

void RoundMachine::CaughtUp(uint32_t fragment, uint64_t before, uint64_t newest,
                            uint64_t position) {
  HeldFragment& held = state_.fragments[fragment];
  const uint64_t reached = held.version.value_or(0);
  if (newest <= reached) {
    held.outrun = 0;
  } else if (4 * (newest - reached) > 3 * (reached - before)) {
    // A download that has cut the lag by a quarter does not count as overtaken.
    ++held.outrun;
  }
  MarkPlace(held, position);
}

void RoundMachine::Restored(LocalState saved,
                            absl::Span<const SavedUpdate> updates) {
  DILOCO_CHECK(saved.fragments.size() == updates.size());
  state_ = std::move(saved);
  for (size_t i = 0; i < updates.size(); ++i) {
    HeldFragment& held = state_.fragments[i];
    const bool taken =
        held.window.round != 0 && held.window.round == updates[i].round;
    held.state = held.delivered()       ? State::kAccepted
                 : taken                ? State::kTaken
                 : held.ahead.steps > 0 ? State::kDue
                                        : State::kTraining;
    held.job = FragmentJob::kNone;
    held.overwritable.reset();
    if (updates[i].keeps_weights) held.overwritable = 0;
  }
}

void RoundMachine::Reset(size_t fragments) {
  state_ = {};
  state_.fragments.resize(fragments);
}

}  // namespace diloco
