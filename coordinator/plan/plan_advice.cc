#include "coordinator/plan/plan_advice.h"

#include <algorithm>
#include <cmath>
#include <tuple>

#include "absl/strings/str_cat.h"
#include "absl/strings/str_format.h"
#include "common/base/quantities.h"
#include "common/base/status_macros.h"
#include "coordinator/config/derived.h"
#include "coordinator/config/model_keys.h"
#include "coordinator/config/presets.h"
#include "coordinator/config/sync_advice.h"
#include "coordinator/core/auto_interval.h"
#include "coordinator/core/overlap.h"

namespace diloco {
namespace {

constexpr uint64_t kWantedRounds = 100;
constexpr uint64_t kFewestRounds = 10;
constexpr uint64_t kShortestInterval = 10;
// A shorter interval than this gains little in loss.
constexpr uint64_t kUsualInterval = 30;
constexpr uint64_t kLongestInterval = 500;
// A merge overwrites the overlap's steps, so an interval has this many times as
// many.
constexpr double kIntervalPerOverlap = 10;

struct Exchange {
  RunConfig::Sync sync;  // The advised settings.
  RunPlan plan;          // The plan for a compressed sync without overlap.
  uint64_t rounds = 0;
  bool lengthened = false;  // The links need more than the usual interval.
  bool hidden = true;       // Training continues during all of each transfer.
  std::string why_two_bits = {};  // Empty unless they are advised.
};

absl::StatusOr<Exchange> AdvisedExchange(RunConfig config,
                                         const PlanInput& input,
                                         bool two_bits) {
  RunConfig::Sync& sync = config.sync;
  const PresetRow& preset = RowOf(sync.preset);
  const bool is_automatic = sync.interval_auto && LargestOverlap(sync) > 0;
  sync.overlap = 0;
  sync.overlap_share = 0;
  sync.overlap_auto = preset.fragments == 1;
  sync.stagger = !sync.overlap_auto;
  if (sync.overlap_auto) {
    const uint32_t count = DefaultFragments(config);
    // A run that has started cannot change the order of its parts.
    const FragmentPattern equal =
        sync.fragments.pattern == FragmentPattern::kBalanced
            ? FragmentPattern::kBalanced
            : FragmentPattern::kAscending;
    sync.fragments = {count == 1 ? FragmentPattern::kWhole : equal, count, {}};
    const Fragmentation apart = {
        FragmentPattern::kBuffersApart, std::max(2U, count), {}};
    if (ModelLayout(config.model, apart).ok()) sync.fragments = apart;
  }
  std::tie(sync.up, sync.down) = FastCodecs(config);
  if (two_bits) sync.up = sync.down = Codec::kInt2;
  Exchange exchange;
  ASSIGN_OR_RETURN(exchange.plan, PlanOf(config, input));
  const RunPlan& plan = exchange.plan;
  const double step = absl::ToDoubleSeconds(input.step);
  const uint64_t usual =
      std::max<uint64_t>(ThriftyInterval(plan.inner_steps),
                         std::clamp(plan.inner_steps / kWantedRounds,
                                    kShortestInterval, kUsualInterval));
  const auto longest = static_cast<double>(
      std::clamp(plan.inner_steps / kFewestRounds, usual, kLongestInterval));
  const double overlap = std::ceil(plan.longest_exchange / step);
  // The link must also carry all fragments within an interval, both ways at
  // once.
  const double wanted =
      std::max(std::ceil(plan.sync_seconds / 2 / step),
               sync.stagger ? overlap * kIntervalPerOverlap
                            : IntervalToHide({step, plan.longest_exchange}));
  uint64_t interval =
      std::max(usual, static_cast<uint64_t>(std::min(wanted, longest)));
  if (sync.stagger) {
    sync.overlap =
        static_cast<uint32_t>(std::min(overlap, longest / kIntervalPerOverlap));
    // Each staggered fragment needs a step of its own.
    interval = std::max<uint64_t>(interval, sync.fragments.count);
  }
  if (is_automatic) interval = sync.interval;
  exchange.lengthened = interval > (is_automatic ? sync.interval_start : usual);
  exchange.hidden = wanted <= (is_automatic ? sync.interval : longest);
  sync.interval = static_cast<uint32_t>(interval);
  exchange.sync = sync;
  exchange.rounds = (plan.inner_steps + interval - 1) / interval;
  return exchange;
}

// Returns the advised exchange, with an automatic interval fitted to its codec.
absl::StatusOr<Exchange> SettledExchange(RunConfig config,
                                         const PlanInput& input,
                                         bool two_bits) {
  config.sync.up = config.sync.down = two_bits ? Codec::kInt2 : Codec::kInt4;
  ASSIGN_OR_RETURN(config, WithPlannedInterval(config, input));
  return AdvisedExchange(config, input, two_bits);
}

// Returns what two bits would gain over four, or "" if they are not advised.
// With fewer sites, the mean of their updates keeps too much of the error.
absl::StatusOr<std::string> WhyTwoBits(RunConfig config,
                                       const PlanInput& input) {
  constexpr uint32_t kMinSites = 4;
  if (input.workers < kMinSites || FastCodecs(config).first != Codec::kInt4)
    return "";
  ASSIGN_OR_RETURN(const Exchange four, SettledExchange(config, input, false));
  if (!four.lengthened || four.plan.limited_by_round_trips ||
      four.plan.limited_by_cpu || four.plan.limited_by_disk)
    return "";
  ASSIGN_OR_RETURN(const Exchange two, SettledExchange(config, input, true));
  config.sync = four.sync;
  ASSIGN_OR_RETURN(const RunPlan before, PlanOf(config, input));
  config.sync.up = config.sync.down = Codec::kInt2;
  ASSIGN_OR_RETURN(const RunPlan after, PlanOf(config, input));
  return absl::StrFormat(
      "the links set the interval, and two bits (config init --bits 2) allow "
      "%d rounds instead of %d; at the same interval, they save %s of "
      "traffic and %.2f in egress fees",
      two.rounds, four.rounds,
      FormatBytes(before.egress + before.ingress - after.egress -
                  after.ingress),
      before.egress_cost - after.egress_cost);
}

// A file that has chosen two bits keeps them, since they also save money.
absl::StatusOr<Exchange> ExchangeToAdvise(const RunConfig& config,
                                          const PlanInput& input) {
  ASSIGN_OR_RETURN(std::string why, WhyTwoBits(config, input));
  if (why.empty() && config.sync.up == Codec::kInt2 &&
      FastCodecs(config).first == Codec::kInt4)
    why = "two bits, as the file has chosen";
  ASSIGN_OR_RETURN(Exchange exchange,
                   AdvisedExchange(config, input, !why.empty()));
  exchange.why_two_bits = why;
  return exchange;
}

std::string WhatHelps(const RunConfig& config, const PlanInput& input,
                      const RunPlan& plan) {
  if (plan.limited_by_round_trips)
    return "a nearer coordinator would help (--round-trip)";
  if (plan.limited_by_disk) return "a faster disk would help (--disk)";
  if (plan.limited_by_cpu) return "more cores would help (--cores)";
  if (!config.store.url.empty() || input.limited_by_links())
    return "faster links at the sites would help (--link)";
  return "a store (docs/scale-out.md) or a faster port would help (--port)";
}

std::string IntervalReason(const RunConfig& config, const PlanInput& input,
                           const Exchange& exchange) {
  if (!exchange.lengthened && !exchange.hidden) {
    return absl::StrCat("the run is so short that it needs these ",
                        exchange.rounds,
                        " rounds, although workers then wait; ",
                        WhatHelps(config, input, exchange.plan));
  }
  if (!exchange.lengthened) {
    return absl::StrFormat("%d rounds; %s", exchange.rounds,
                           exchange.rounds < kWantedRounds
                               ? "the run is too short for 100"
                               : "the links need no longer interval");
  }
  if (exchange.rounds >= kWantedRounds) {
    return absl::StrCat(exchange.rounds, " rounds; ",
                        exchange.hidden
                            ? "long enough to hide the transfers"
                            : "workers still wait, and " +
                                  WhatHelps(config, input, exchange.plan));
  }
  return absl::StrFormat(
      "the links allow only %d rounds, not %d. In MuLoCo (arXiv 2505.23725), "
      "H = 240 cost 5%% in loss and H = 30 cost 1%%; %s",
      exchange.rounds, kWantedRounds, WhatHelps(config, input, exchange.plan));
}

std::string TrafficChange(double factor) {
  return factor == 1 ? "" : absl::StrFormat("; %.3g times the traffic", factor);
}

void AddTransfers(const RunConfig& config, const PlanInput& input,
                  const Exchange& exchange, std::vector<Advice>& advice) {
  const RunConfig::Sync& sync = config.sync;
  const RunConfig::Sync& good = exchange.sync;
  advice.push_back(
      {"sync.transfer", sync.fast_transfer ? "fast" : "plain", "fast",
       absl::StrFormat("a compressed, pipelined exchange takes %.3g s %s",
                       exchange.plan.sync_seconds,
                       config.store.url.empty() ? "through the coordinator"
                                                : "through the store")});
  const char* const why = sync.preset == Preset::kSparse ? "the sparse preset"
                          : IsPlain(good.up)
                              ? "fewer bits are unsafe for the model's buffers"
                              : "as sync.transfer fast sets it";
  const bool two_bits = !exchange.why_two_bits.empty();
  advice.push_back({"sync.up", UplinkText(config), CodecName(good.up),
                    two_bits ? exchange.why_two_bits : why});
  advice.push_back({"sync.down", CodecName(sync.down), CodecName(good.down),
                    two_bits ? "as sync.up; set it before the start" : why});
  advice.push_back(
      {"sync.overlap", OverlapText(sync), OverlapText(good),
       good.overlap_auto
           ? "workers train through a sync that takes over 5% of the time"
           : absl::StrFormat(
                 "training continues while a fragment travels, for %.3g s",
                 exchange.plan.longest_exchange),
       sync.overlap > 0 ||
           exchange.plan.sync_seconds >
               kSyncShare * good.interval * absl::ToDoubleSeconds(input.step)});
  if (!good.stagger && good.fragments.count > 1 && sync.fragments.count > 1) {
    const char* const purpose = "fragments travel one behind the other";
    advice.push_back(
        {"sync.stagger", sync.stagger ? "true" : "false", "false", purpose});
    advice.push_back({"sync.fragments", absl::StrCat(sync.fragments.count),
                      absl::StrCat(good.fragments.count), purpose});
    advice.push_back({"sync.pattern",
                      FragmentPatternName(sync.fragments.pattern),
                      FragmentPatternName(good.fragments.pattern),
                      "fragments of equal size"});
  }
  if (good.stagger && sync.rounds_first > 0) {
    const char* const too_short =
        "a shorter interval leaves no room for the overlap";
    advice.push_back({"sync.interval_first", absl::StrCat(sync.interval_first),
                      "0", too_short});
    advice.push_back(
        {"sync.rounds_first", absl::StrCat(sync.rounds_first), "0", too_short});
  }
  advice.push_back({"sync.interval", absl::StrCat(sync.interval),
                    absl::StrCat(good.interval),
                    (sync.interval_auto ? "auto: " : "") +
                        IntervalReason(config, input, exchange) +
                        TrafficChange(1.0 * sync.interval / good.interval)});
  if (const uint32_t floor = ThriftyInterval(exchange.plan.inner_steps);
      sync.interval_auto && sync.min_interval == 0 && floor > sync.interval)
    advice.push_back({"sync.min_interval", "auto", absl::StrCat(floor),
                      "100 cost 1% in loss in Streaming DiLoCo" +
                          TrafficChange(1.0 * sync.interval / floor)});
}

absl::Status AddStorage(RunConfig config, const PlanInput& input,
                        std::vector<Advice>& advice) {
  ASSIGN_OR_RETURN(const RunPlan plan, PlanOf(config, input));
  const uint64_t every = config.keep.every;
  if (every > 0 && plan.rounds > 20 * every && plan.disk.full > 100'000'000'000)
    advice.push_back({"keep.every", absl::StrCat(every),
                      absl::StrCat(plan.rounds / 9 + 1), "keeps nine models"});
  // A lengthened interval leaves fewer rounds than `config init` expected.
  if (const uint64_t ninth =
          std::max<uint64_t>(plan.rounds / 9 + 1, config.state.image_every);
      config.state.spread && every > 3 * ninth)
    advice.push_back(
        {"keep.every", absl::StrCat(every), absl::StrCat(ninth),
         "keeps more models in so few rounds; set it before the start"});
  config.state.spread = true;
  ASSIGN_OR_RETURN(const RunPlan spread, PlanOf(config, input));
  if (absl::Seconds(plan.stall_seconds - spread.stall_seconds) >
      input.step * plan.inner_steps / 100)
    advice.push_back(
        {"state.spread", "false", "true", "workers wait for snapshots"});
  return absl::OkStatus();
}

// Shows each `auto` key beside the value for the planned workers and interval.
void AddDerived(const RunConfig& config, uint32_t workers, uint32_t interval,
                std::vector<Advice>& advice) {
  const auto value = [](const RunConfig& of, const std::string& key) {
    if (key == kFlattenKey)
      return std::string(of.sync.flatten ? "true" : "false");
    return absl::StrCat(key == kBetasKey         ? of.train.beta2
                        : key == kWeightDecayKey ? of.train.weight_decay
                        : key == kOuterLrKey     ? of.outer.lr
                                                 : of.outer.momentum);
  };
  RunConfig planned = config;
  planned.sync.interval = interval;
  for (const std::string key : kDerivedKeys) {
    const bool derived = config.derived.contains(key);
    if (!derived && !(config.sync.flatten && key.starts_with("outer.")))
      continue;
    Derive(key, workers, planned);
    const bool stale = derived && workers != config.join.workers() &&
                       value(planned, key) != value(config, key);
    advice.push_back(
        {key, value(config, key), value(planned, key),
         absl::StrCat("auto: ", planned.derived[key],
                      stale ? "; set join.expected to get it" : "")});
  }
}

// Returns whether a fine-tune has at most the derived momentum, as `config
// init` writes. More would multiply an inner rate that was chosen for less.
bool IsCautiousFineTune(RunConfig config, uint32_t workers) {
  if (config.StartsFromRandomWeights() ||
      config.sync.preset != Preset::kSpectral)
    return false;
  const double momentum = config.outer.momentum;
  Derive(kOuterMomentumKey, workers, config);
  return momentum <= config.outer.momentum;
}

void AddOuter(const RunConfig& config, uint32_t k, const Exchange& exchange,
              const std::string& cause, std::vector<Advice>& advice) {
  const RunConfig::Sync& sync = config.sync;
  const bool sparse = sync.preset == Preset::kSparse;
  const PresetRow& preset = RowOf(sync.preset);
  const bool brief = exchange.rounds < kShortRunSteps;
  const std::string steps =
      absl::StrFormat("%d outer steps with sync.interval %d", exchange.rounds,
                      exchange.sync.interval);
  const char* lr = brief                          ? "0.7"
                   : k >= 8                       ? "0.8"
                   : exchange.sync.interval < 100 ? "0.6"
                                                  : "0.7";
  const uint64_t enough = StepsForHighMomentum(k);
  const bool adaptive = IsAdaptive(config);
  const auto by_hand = [&](const char* key) {
    return !config.derived.contains(key);
  };
  AddDerived(config, k, exchange.sync.interval, advice);
  if (sparse && !adaptive && by_hand(kOuterLrKey) &&
      sync.merge_rule == preset.merge_rule) {
    advice.push_back({"outer.lr", absl::StrCat(config.outer.lr),
                      absl::StrCat(exchange.rounds < enough ? kShortSparseRate
                                                            : preset.outer_lr),
                      absl::StrFormat("%s; with %d workers, %g needs %d", steps,
                                      k, preset.outer_lr, enough)});
  }
  const bool nesterov =
      config.outer.rule == "nesterov" && !sparse && !sync.flatten;
  if (nesterov && by_hand(kOuterLrKey) && by_hand(kOuterMomentumKey) &&
      IsCautiousFineTune(config, k)) {
    for (const auto& [key, value] :
         {std::pair(kOuterLrKey, config.outer.lr),
          {kOuterMomentumKey, config.outer.momentum}})
      advice.push_back(
          {key, absl::StrCat(value), absl::StrCat(value),
           "in a fine-tune, change this only together with the inner rate"});
    return;
  }
  // The values below were published for AdamW, and Muon's recipes have less
  // momentum.
  if (sync.preset == Preset::kSpectral &&
      config.train.optimizer->orthogonalizes &&
      (exchange.rounds >= enough || config.outer.momentum <= 0.8))
    return;
  if (nesterov && by_hand(kOuterLrKey)) {
    advice.push_back({"outer.lr", absl::StrCat(config.outer.lr), lr,
                      sync.preset == Preset::kStreaming
                          ? cause + "; published for streaming: 0.4"
                          : cause});
  }
  if (nesterov && by_hand(kOuterMomentumKey)) {
    advice.push_back({"outer.momentum", absl::StrCat(config.outer.momentum),
                      exchange.rounds < enough ? "0.5" : "0.9",
                      absl::StrFormat("%s; with %d workers, 0.9 needs %d",
                                      steps, k, enough)});
  }
}

}  // namespace

absl::StatusOr<std::vector<Advice>> AdviceFor(const RunConfig& config,
                                              const PlanInput& input) {
  const RunConfig::Sync& sync = config.sync;
  const uint32_t k = input.workers;
  const PresetRow& preset = RowOf(sync.preset);
  ASSIGN_OR_RETURN(const Exchange exchange, ExchangeToAdvise(config, input));
  const bool brief = exchange.rounds < kShortRunSteps;
  const std::string cause =
      brief ? absl::StrFormat(
                  "a short run: %d outer steps with sync.interval %d, under %d",
                  exchange.rounds, exchange.sync.interval, kShortRunSteps)
            : absl::StrCat(k, " workers");
  std::vector<Advice> advice;
  if (sync.preset == Preset::kStreaming || sync.preset == Preset::kDecoupled) {
    advice.push_back(
        {"sync.preset", preset.name, absl::StrCat("spectral_", preset.name),
         "the same rounds with derived settings reach a lower loss"});
  }
  AddTransfers(config, input, exchange, advice);
  RETURN_IF_ERROR(AddStorage(config, input, advice));
  AddOuter(config, k, exchange, cause, advice);
  const bool many = !brief && k >= 32;
  const bool decoupled = preset.quorum > 0;
  advice.push_back({"sync.quorum", QuorumText(sync.quorum, sync.quorum_share),
                    decoupled ? QuorumText(preset.quorum, 0)
                    : many    ? "90%"
                              : "all",
                    decoupled ? "published for decoupled: 1, with a grace"
                    : many    ? "with many workers, some are always late; "
                                "sync.grace 5% for the others"
                              : cause});
  // A run that asks for every site does so for their data.
  advice.push_back({"sync.min_updates", absl::StrCat(sync.min_updates),
                    brief || k < 8 ? "1" : absl::StrCat(k / 2),
                    "half of the workers, in a long run with 8 or more",
                    sync.min_updates < k});
  advice.push_back({"sync.deadline",
                    sync.deadline.has_value()
                        ? absl::FormatDuration(*sync.deadline)
                        : "auto",
                    "auto",
                    k <= 3 ? "1.5 x the slowest predicted finish"
                           : "median + 4 MAD of the predicted finishes, within "
                             "1.2 to 2 x the median"});
  return advice;
}

}  // namespace diloco
