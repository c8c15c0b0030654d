#include "coordinator/core/outer_step.h"

#include <algorithm>
#include <cmath>

#include "common/protocol/progress.h"
#include "coordinator/core/overlap.h"

namespace diloco {
namespace {

constexpr double kMaxScale = 3;

// Returns the length of the mean update, relative to the longest. A length
// grows with the steps and their inner rates, so a slow site, a draining one or
// a joiner in its warm-up shortens the mean.
double MeanLength(const RoundContext& round,
                  const std::vector<RoundMember>& members) {
  const OpenRound& open = round.open();
  const double peak = round.policy.inner_lr;
  double longest = 0, sum = 0, weights = 0;
  for (const RoundMember& member : members) {
    const UpdateValue& update = open.committed.at(member.worker).value;
    const double steps = std::max(1.0, static_cast<double>(update.steps));
    const double rate =
        update.lr_sum > 0 ? std::min(peak, update.lr_sum / steps) : peak;
    // Steps that were carried from earlier rounds do not amplify the others.
    const double length = std::min<double>(steps, open.steps) * rate;
    longest = std::max(longest, length);
    sum += static_cast<double>(member.weight) * length;
    weights += static_cast<double>(member.weight);
  }
  return sum > 0 ? sum / weights / longest : 1;
}

// Returns the factor that restores the outer step's length, much as FedNova
// (arXiv 2007.07481) does. Most of a step is momentum from earlier rounds.
double LengthScale(const StepSpec& step, double length, double& in_momentum) {
  in_momentum =
      std::lerp(length, in_momentum > 0 ? in_momentum : length, step.momentum);
  const double of_step = std::lerp(
      length, in_momentum, step.optimizer == "nesterov" ? step.momentum : 1);
  // Equal updates keep the exact rate, however the sums were rounded.
  return std::clamp(std::round(1000 / of_step) / 1000, 1.0, kMaxScale);
}

// Momentum lags by several rounds, and would undo much of the final decay.
double MomentumFade(const RoundContext& round, double decay_from) {
  double progress = 0;
  uint64_t tokens = round.tokens();
  for (const auto& [name, lease] : round.open().leases) {
    progress = std::max(progress, ShareOfSchedule(lease.progress) +
                                      lease.steps * lease.progress_step);
    tokens += lease.tokens;
  }
  // The schedule of an extended run does not go back, but its momentum does.
  const auto from = static_cast<double>(round.state.settings.schedule_from);
  const double length = static_cast<double>(round.policy.train_tokens) - from;
  progress = std::min(
      progress, (static_cast<double>(tokens) - from) / std::max(1.0, length));
  return progress <= decay_from
             ? 1
             : std::max(0.0, (1 - progress) / (1 - decay_from));
}

}  // namespace

void ChooseOuterStep(const RoundContext& round, RoundClosed& closed) {
  const Policy& policy = round.policy;
  StepSpec& step = closed.step = policy.step;
  step.momentum = MomentumWithOverlap(step, round.open());
  step.lr *= OuterLrFactor(policy.outer_schedule,
                           closed.round - round.of().undone_rounds);
  // All of a fork's cooldown is decay.
  const std::optional<double> decay_from =
      round.state.settings.before_cooldown.contains("train.schedule.shape")
          ? 0
          : policy.decay_from;
  if (policy.outer_schedule.fade_momentum && decay_from.has_value())
    step.momentum *= MomentumFade(round, *decay_from);
  closed.momentum_length = round.of().momentum_length;
  if (policy.weighting == Weighting::kNormalised && !closed.members.empty())
    step.lr *= LengthScale(step, MeanLength(round, closed.members),
                           closed.momentum_length);
}

}  // namespace diloco
