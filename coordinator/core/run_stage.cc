#include "coordinator/core/run_stage.h"

#include <algorithm>
#include <cmath>
#include <utility>

#include "absl/strings/numbers.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_format.h"
#include "common/config/learning_rate.h"
#include "common/protocol/progress.h"
#include "coordinator/core/evolve_round.h"

namespace diloco {
namespace {

// A rate that moves by less than this factor has not jumped.
constexpr double kJumpFactor = 1.1;
// A rate below this share of train.optimizer.lr is 0 but for rounding.
constexpr double kNoRate = 1e-6;
// A smaller share of the schedule is not worth a word.
constexpr double kNotableShare = 0.05;
constexpr char kRestartAdvice[] =
    "--restart-schedule begins a new warm-up and decay";

// A key that the run does not have counts as 0.
double NumberOf(const SettingValues& values, const std::string& key) {
  const auto found = values.find(key);
  double number = 0;
  return found != values.end() && absl::SimpleAtod(found->second, &number)
             ? number
             : 0;
}

TrainSettings TrainOf(const SettingValues& values) {
  TrainSettings train;
  train.tokens = static_cast<uint64_t>(NumberOf(values, "train.tokens"));
  train.lr = NumberOf(values, kRateKey);
  train.warmup_tokens =
      static_cast<uint64_t>(NumberOf(values, kWarmupTokensKey));
  train.decay_share = NumberOf(values, "train.schedule.decay_share");
  train.min_lr = NumberOf(values, "train.schedule.min_lr");
  const auto shape = values.find("train.schedule.shape");
  for (const auto& [name, known] : kScheduleShapes) {
    if (shape != values.end() && shape->second == name) train.schedule = known;
  }
  return train;
}

// Returns the share of the current schedule that some lease has covered.
double ShareReached(const State& state) {
  if (state.settings.restart_due) return 0;
  double reached = state.settings.progress_floor;
  for (const FragmentState& fragment : state.fragments) {
    for (const auto& [name, window] : fragment.windows)
      reached = std::max(reached, window.progress_reached);
  }
  return reached - kProgressPerSchedule * state.settings.schedule_restarts;
}

bool IsHeld(const Schedule& schedule) {
  return static_cast<double>(schedule.held_until_tokens - schedule.tokens) >
         kNotableShare * (static_cast<double>(schedule.end_tokens) -
                          static_cast<double>(schedule.tokens));
}

std::string TextOf(const Schedule& schedule, bool has_rate) {
  std::string text;
  if (has_rate) {
    text =
        absl::StrFormat("rate %.3g now, peak %.3g ahead, end %.3g; ",
                        schedule.rate, schedule.peak_rate, schedule.final_rate);
  }
  absl::StrAppendFormat(&text, "%.1f%% of the way from %d to %d tokens",
                        100 * schedule.progress, schedule.begin_tokens,
                        schedule.end_tokens);
  if (schedule.tokens < schedule.end_tokens && IsHeld(schedule))
    absl::StrAppend(&text, ", held until ", schedule.held_until_tokens);
  return text;
}

std::vector<std::string> WarningsOfScript(const Schedule& from,
                                          const Schedule& to, AskedFor asked) {
  if (asked.restart) return {};
  if (IsHeld(to)) {
    return {absl::StrFormat(
        "the script's schedule stands still at %.1f%% until %d tokens, at "
        "whatever rate it has there, even 0; %s",
        100 * to.progress, to.held_until_tokens, kRestartAdvice)};
  }
  if (std::abs(to.progress - from.progress) <= kNotableShare) return {};
  return {absl::StrFormat("the script's schedule jumps from %.1f%% to %.1f%%",
                          100 * from.progress, 100 * to.progress)};
}

}  // namespace

Schedule ScheduleOf(const SettingValues& values, const State& state) {
  TrainSettings train = TrainOf(values);
  Schedule schedule;
  schedule.tokens = TokensAtBoundary(state);
  schedule.end_tokens = train.tokens;
  schedule.begin_tokens = std::min(
      train.tokens, state.settings.restart_due ? schedule.tokens
                                               : state.settings.schedule_from);
  train.tokens -= schedule.begin_tokens;
  const auto begin = static_cast<double>(schedule.begin_tokens);
  const auto length = static_cast<double>(std::max<uint64_t>(1, train.tokens));
  schedule.progress = std::clamp(
      std::max(ShareReached(state),
               (static_cast<double>(schedule.tokens) - begin) / length),
      0.0, 1.0);
  schedule.held_until_tokens =
      std::max(schedule.tokens,
               static_cast<uint64_t>(begin + schedule.progress * length));
  const double warm = static_cast<double>(train.warmup_tokens) / length;
  schedule.rate = LearningRate(train, schedule.progress);
  schedule.peak_rate = LearningRate(train, std::max(schedule.progress, warm));
  schedule.final_rate = LearningRate(train, 1);
  schedule.text = TextOf(schedule, values.contains(kRateKey));
  return schedule;
}

double RunStage::rate() const { return NumberOf(values, kRateKey); }

RunStage StageOf(SettingValues created, const State& state) {
  for (const auto& [key, value] : state.settings.accepted) created[key] = value;
  Schedule schedule = ScheduleOf(created, state);
  return {std::move(created), std::move(schedule)};
}

SettingValues UndoneByRestart(const State& state) {
  SettingValues values = state.settings.before_cooldown;
  values.erase("train.tokens");
  return values;
}

bool NeedsNewSchedule(const RunStage& stage, uint64_t end_tokens) {
  Schedule held = stage.schedule;
  if (end_tokens <= std::max(held.end_tokens, held.tokens) ||
      held.progress == 0)
    return false;
  held.end_tokens = end_tokens;
  const auto length = static_cast<double>(end_tokens - held.begin_tokens);
  held.held_until_tokens =
      std::max(held.tokens, held.begin_tokens +
                                static_cast<uint64_t>(held.progress * length));
  // The rate of a Python loop is not known here.
  return IsHeld(held) &&
         (stage.rate() == 0 || kJumpFactor * held.rate < stage.rate());
}

uint64_t ShortWarmup(uint64_t tokens, uint64_t step_tokens) {
  return std::min(tokens / 20, 200 * step_tokens);
}

SettingValues FittedToExtension(const RunStage& stage,
                                const SettingValues& longer, uint32_t workers) {
  constexpr char kOuterDecayKey[] = "outer.schedule.decay_rounds";
  constexpr double kMaxOuterDecay = 1'000'000;
  const TrainSettings train = TrainOf(longer);
  SettingValues values;
  if (longer.contains(kWarmupTokensKey)) {
    const uint64_t added = train.tokens - stage.schedule.tokens;
    const auto batch =
        static_cast<uint64_t>(NumberOf(longer, "train.batch_tokens"));
    uint64_t warmup = ShortWarmup(added, batch * workers);
    if (train.schedule == ScheduleShape::kWsd) {
      const double stable =
          (1 - train.decay_share) * static_cast<double>(added);
      warmup = std::min(warmup, static_cast<uint64_t>(stable));
    }
    values[kWarmupTokensKey] = absl::StrCat(warmup);
  }
  const double rounds = NumberOf(longer, kOuterDecayKey);
  if (rounds > 0 && rounds < kMaxOuterDecay) {
    const double growth = static_cast<double>(train.tokens) /
                          static_cast<double>(stage.schedule.end_tokens);
    values[kOuterDecayKey] =
        absl::StrCat(std::llround(std::min(kMaxOuterDecay, rounds * growth)));
  }
  return values;
}

bool ChangesSchedule(const SettingsChanged& changed) {
  return changed.restarts_schedule ||
         std::ranges::any_of(changed.changes, [](const auto& change) {
           return IsScheduleKey(change.key);
         });
}

absl::StatusOr<ScheduleChange> JudgeChange(const RunStage& before,
                                           const RunStage& after,
                                           AskedFor asked) {
  const Schedule& from = before.schedule;
  const Schedule& to = after.schedule;
  ScheduleChange change = {to};
  if (to.tokens >= to.end_tokens) return change;
  const double old_lr = before.rate();
  const double lr = after.rate();
  if (lr == 0 || old_lr == 0) {
    change.warnings = WarningsOfScript(from, to, asked);
    return change;
  }
  if (to.peak_rate < kNoRate * lr) {
    return absl::FailedPreconditionError(absl::StrCat(
        "the schedule has reached its end, so the remaining ",
        to.end_tokens - to.tokens,
        " tokens would train at rate 0. To extend the run, use dilococtl set "
        "train.tokens ",
        to.end_tokens, " --restart-schedule"));
  }
  const double expected = asked.rate ? from.rate * lr / old_lr : from.rate;
  const bool rises = to.rate > kJumpFactor * expected;
  const bool falls = !asked.restart && kJumpFactor * to.rate < expected;
  if (from.progress > 0 && (rises || falls)) {
    change.warnings.push_back(absl::StrFormat(
        "the rate jumps from %.3g to %.3g%s", from.rate, to.rate,
        asked.restart ? ", since train.schedule.warmup_tokens is 0" : ""));
  }
  if (!asked.rate && lr > kJumpFactor * old_lr) {
    change.warnings.push_back(
        absl::StrFormat("%s rises from %.3g to %.3g", kRateKey, old_lr, lr));
  }
  if (IsHeld(to) && kJumpFactor * to.rate < lr) {
    change.warnings.push_back(absl::StrFormat(
        "the rate stays at %.3g, %.0f%% of %s, until %d tokens; %s", to.rate,
        100 * to.rate / lr, kRateKey, to.held_until_tokens, kRestartAdvice));
  }
  return change;
}

}  // namespace diloco
