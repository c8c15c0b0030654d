#include "coordinator/core/auto_interval.h"

#include <algorithm>
#include <cmath>
#include <utility>
#include <vector>

#include "absl/strings/str_format.h"
#include "common/base/median.h"
#include "coordinator/core/deadline.h"
#include "coordinator/core/eligibility.h"
#include "coordinator/core/overlap.h"

namespace diloco {
namespace {

constexpr double kShortestAuto = 5;
constexpr double kLongestAuto = 500;
constexpr double kFewestAutoRounds = 20;
// tests/experiments/interval.py compares this with other intervals.
constexpr double kSyncsPerInterval = 1.5;
constexpr double kMostOfCompute = 0.6;
// Any site may ask for this interval, or for its share of the longest one.
constexpr double kCheapInterval = 128;
// A site with less of the fastest one's speed adds too little to ask for any.
constexpr double kLeastSpeed = 0.03;
// A site that catches up needs spare time on its link.
constexpr double kCatchUpFactor = 1.6;
constexpr double kShortenBelow = 0.75;
constexpr uint64_t kRoundsUntilShorter = 10;

// A new interval must clear a higher bar than the present one, so that noise
// changes nothing. The last two figures are shares of a round's time.
struct Bar {
  double sync;    // The longest sync, as a share of the largest overlap.
  double finish;  // The time into which a site's whole steps must fit.
  double busy;    // The least time in those steps.
};
constexpr Bar kToChoose = {.sync = 0.89, .finish = 0.96, .busy = 0.78};
constexpr Bar kToStay = {.sync = 1, .finish = 1.02, .busy = 0.72};

struct FleetSite {
  std::string name;
  Pace pace;
  bool catches_up = false;
  double speed = 1;  // The site's steps for each step of the interval.
};

struct Fleet {
  std::vector<FleetSite> sites;  // The shortest sync first.
  double step = 0;   // The time of one step of the interval, or 0 if unknown.
  double speed = 0;  // The sum over the sites.
  bool measured = true;     // All sites have timed a step and a sync.
  bool awaits_all = false;  // Rounds wait for every site, however late.
};

Fleet FleetOf(const RoundContext& round) {
  Fleet fleet;
  std::vector<double> steps;
  for (const auto& [name, worker] : round.state.workers) {
    if (worker.membership != Membership::kActive || worker.draining) continue;
    const Pace pace = PaceOf(round, name, Situation::kSteady);
    fleet.sites.push_back({name, pace, IsCatchingUp(round, name)});
    fleet.measured &= pace.measured() && pace.Sync() > 0;
    if (pace.measured()) steps.push_back(pace.step);
  }
  if (steps.empty()) return {};
  const bool fitted = round.rules.by_speed || round.rules.has_quorum;
  fleet.awaits_all = !fitted && steps.size() <= Deadline::kFewWorkers;
  fleet.step = fitted             ? std::ranges::min(steps)
               : fleet.awaits_all ? std::ranges::max(steps)
                                  : UpperMedian(steps);
  for (FleetSite& site : fleet.sites) {
    const bool unknown = fitted && !site.pace.measured();
    if (!fitted || unknown) site.pace.step = fleet.step;
    site.speed = unknown ? kLeastSpeed : fleet.step / site.pace.step;
    fleet.speed += site.speed;
  }
  std::ranges::stable_sort(
      fleet.sites, {}, [](const FleetSite& site) { return site.pace.Sync(); });
  return fleet;
}

// Returns the site with the longest sync among those that hold most compute.
const FleetSite& LastOfMajority(const Fleet& fleet) {
  double speed = 0;
  for (const FleetSite& site : fleet.sites) {
    speed += site.speed;
    if (speed > kMostOfCompute * fleet.speed) return site;
  }
  return fleet.sites.back();
}

// Returns whether a site is busy in rounds that last `seconds`.
bool KeepsPace(const Pace& pace, double seconds, const Bar& bar,
               bool catches_up = false) {
  const double steps = std::floor(bar.finish * seconds / pace.step);
  return pace.Sync() * (catches_up ? kCatchUpFactor : 1) <=
             bar.sync * pace.overlap * seconds &&
         steps * pace.step >= bar.busy * seconds;
}

IntervalChoice LimitOf(const RoundContext& round, const Fleet& fleet) {
  const Policy& policy = round.policy;
  // A site that comes and goes must not move the limit each time.
  const double speed = std::max(fleet.speed, round.soft.interval.most_speed);
  const uint32_t steps =
      LongestAutoInterval(static_cast<double>(policy.train_tokens) /
                          static_cast<double>(policy.batch_tokens) / speed);
  if (policy.deadline.has_value()) {
    const uint32_t fit = StepsUntil(absl::ToDoubleSeconds(*policy.deadline) / 2,
                                    Pace{fleet.step}, steps);
    if (fit < steps) return {fit, "a round must fit into sync.deadline"};
  }
  return {steps, steps < kLongestAuto ? "the run needs about 20 rounds"
                                      : "auto goes no further"};
}

struct IntervalFit {
  IntervalChoice best;
  bool suffices = true;   // The present interval is long enough.
  bool too_long = false;  // The present interval is well beyond the limit.
};

IntervalFit FitOf(const RoundContext& round, const Fleet& fleet) {
  const Policy& policy = round.policy;
  const IntervalChoice limit = LimitOf(round, fleet);
  const FleetSite* cause = &LastOfMajority(fleet);
  const uint32_t ideal = IntervalToHide({.step = fleet.step,
                                         .upload = cause->pace.Sync(),
                                         .overlap = cause->pace.overlap});
  const uint32_t least =
      std::min(std::max(ideal, policy.interval_start), limit.steps);
  IntervalFit fit = {.best = {least, ""},
                     .suffices = 1.2 * policy.interval >= least,
                     .too_long = policy.interval > 1.25 * limit.steps};
  uint32_t& steps = fit.best.steps;
  const FleetSite* left_out = nullptr;
  // A longer round can suit the whole steps of a slow site less well, so the
  // sites are asked until none wants more.
  for (uint32_t before = 0; std::exchange(before, steps) != steps;) {
    for (const FleetSite& site : fleet.sites) {
      const double earned =
          round.rules.by_speed
              ? std::max(kCheapInterval,
                         kLongestAuto * site.speed / fleet.speed)
              : kLongestAuto;
      const uint32_t most =
          std::clamp(static_cast<uint32_t>(earned), least, limit.steps);
      if (!fleet.awaits_all &&
          (site.speed < kLeastSpeed ||
           !KeepsPace(site.pace, most * fleet.step, kToStay))) {
        if (round.state.workers.at(site.name).rounds_missed > 0)
          left_out = &site;
        continue;
      }
      fit.suffices &= KeepsPace(site.pace, policy.interval * fleet.step,
                                kToStay, site.catches_up);
      for (; steps < most && !KeepsPace(site.pace, steps * fleet.step,
                                        kToChoose, site.catches_up);
           ++steps)
        cause = &site;
    }
  }
  const auto times = [&round](const FleetSite& site) {
    if (!PaceOf(round.soft, site.name).measured())
      return absl::StrFormat("%s takes %.1f s a sync", site.name,
                             site.pace.Sync());
    return absl::StrFormat("%s takes %.2f s a step and %.1f s a sync",
                           site.name, PaceOf(round.soft, site.name).step,
                           site.pace.Sync());
  };
  fit.best.reason = times(*cause);
  if (steps == limit.steps) {
    fit.best.reason += ", and " + limit.reason;
  } else if (steps == policy.interval_start) {
    fit.best.reason += ", which the shortest interval hides";
  }
  if (left_out != nullptr) {
    fit.best.reason +=
        "; " + times(*left_out) +
        ", and misses rounds unless you set a longer sync.interval";
  }
  return fit;
}

std::string DelayClause(const State& state) {
  constexpr double kNoticeablePercent = 0.2;
  const std::optional<OpenRound>& open = state.fragments.back().open;
  if (!open.has_value()) return "";
  const double delay = DelayOfParts(*open);
  const double percent = LossOfDelay(delay, open->leases.size());
  if (percent < kNoticeablePercent) return "";
  return absl::StrFormat(
      "; results come about %.0f%% of a round late, which raises the loss by "
      "an "
      "estimated %.1f%%",
      100 * delay, percent);
}

std::string FewRoundsClause(const Policy& policy, const Fleet& fleet) {
  const double steps = static_cast<double>(policy.train_tokens) /
                       static_cast<double>(policy.batch_tokens) / fleet.speed;
  const uint32_t enough = IntervalForEnoughRounds(steps, policy.interval);
  if (enough == 0 || fleet.sites.size() < 2) return "";
  const double sync = enough * fleet.step / kSyncsPerInterval;
  std::string remedy = absl::StrCat("set sync.interval to ", enough);
  if (LastOfMajority(fleet).pace.Sync() > sync) {
    remedy = absl::StrFormat("use links that sync in %.3g s", sync);
  } else if (policy.interval_start > enough) {
    remedy = absl::StrCat("set sync.min_interval to ", enough);
  }
  return absl::StrFormat(
      "; the run has only about %.0f rounds, which raises the loss; to avoid "
      "that, %s",
      steps / policy.interval, remedy);
}

}  // namespace

uint32_t LongestAutoInterval(double steps) {
  return static_cast<uint32_t>(
      std::clamp(steps / kFewestAutoRounds, kShortestAuto, kLongestAuto));
}

uint32_t ThriftyInterval(uint64_t steps) {
  const uint64_t interval = std::min<uint64_t>(steps / 2000, 100);
  return interval > 30 ? static_cast<uint32_t>(interval) : 0;
}

uint32_t IntervalForEnoughRounds(double steps, uint32_t interval) {
  constexpr double kEnoughRounds = 200, kHarmlessInterval = 30;
  const double enough = std::max(kHarmlessInterval, steps / kEnoughRounds);
  return interval > 1.2 * enough ? static_cast<uint32_t>(enough) : 0;
}

std::string TrafficCaveat(const RoundSettings& settings) {
  const double factor = 1.0 * settings.interval / settings.interval_start;
  if (!settings.interval_auto || factor < 1.05) return "";
  return absl::StrFormat(
      "; faster syncs mean up to %.1f times the traffic, which "
      "sync.min_interval caps",
      factor);
}

uint32_t IntervalToHide(const Pace& pace) {
  const double syncs =
      std::max(kSyncsPerInterval, pace.overlap > 0 ? 1 / pace.overlap : 0);
  return static_cast<uint32_t>(
      std::min<double>(std::ceil(syncs * pace.Sync() / pace.step), UINT32_MAX));
}

std::string AutoIntervalText(uint32_t steps) {
  return absl::StrFormat("auto(%d)", steps);
}

std::optional<IntervalChoice> ChooseInterval(const RoundContext& round,
                                             Soft::Interval& memory) {
  if (!round.policy.interval_auto || LargestOverlap(round.policy) == 0)
    return std::nullopt;
  const Fleet fleet = FleetOf(round);
  if (fleet.step == 0) return std::nullopt;
  memory.most_speed = std::max(memory.most_speed, fleet.speed);
  const IntervalFit fit = FitOf(round, fleet);
  const double ratio =
      static_cast<double>(fit.best.steps) / round.policy.interval;
  const uint64_t now = round.last_round();
  if (ratio > kShortenBelow || !fleet.measured || !memory.needed_in)
    memory.needed_in = now;
  if ((!fit.suffices && ratio > 1.05) || (fit.too_long && fleet.measured))
    return fit.best;
  if (now - *memory.needed_in < kRoundsUntilShorter << memory.shortenings)
    return std::nullopt;
  memory.needed_in = now;
  ++memory.shortenings;
  return fit.best;
}

std::string ExplainInterval(const RoundContext& round) {
  if (!round.policy.interval_auto) return "";
  if (LargestOverlap(round.policy) == 0)
    return "it grows only with an overlap that hides a whole sync";
  const Fleet fleet = FleetOf(round);
  if (fleet.step == 0) return "no active worker has been measured";
  const IntervalChoice best = FitOf(round, fleet).best;
  if (best.steps > kShortenBelow * round.policy.interval)
    return best.reason + FewRoundsClause(round.policy, fleet) +
           DelayClause(round.state);
  return absl::StrFormat(
      "%s; if that lasts for %d rounds, the interval shrinks to %d steps",
      best.reason, kRoundsUntilShorter << round.soft.interval.shortenings,
      best.steps);
}

}  // namespace diloco
