#include "coordinator/plan/plan_summary.h"

#include <algorithm>
#include <cmath>

#include "absl/strings/str_cat.h"
#include "absl/strings/str_format.h"
#include "absl/strings/str_join.h"
#include "absl/strings/str_replace.h"
#include "common/base/quantities.h"
#include "common/data/dataset_manifest.h"
#include "coordinator/core/auto_interval.h"
#include "coordinator/core/overlap.h"

namespace diloco {
namespace {

std::string AssumptionLines(const RunConfig& config, const PlanInput& input) {
  const bool in_store = !config.store.url.empty();
  const double link =
      input.link_rate.value_or(in_store ? kAssumedLinkRate : input.port_rate);
  return absl::StrFormat(
      "  assumes  --workers %d --ranks %d --step %s --link %g --round-trip "
      "%s%s\n"
      "           equal sites with H100s and no packet loss%s\n",
      input.workers, input.ranks, absl::FormatDuration(input.step), 8e-6 * link,
      absl::FormatDuration(input.round_trip),
      in_store ? ""
               : absl::StrFormat("\n           --port %g --disk %g --cores %g",
                                 8e-6 * input.port_rate, 1e-6 * input.disk_rate,
                                 input.cores),
      input.link_rate
          ? ""
          : ";\n           most links are slower, so give yours with --link");
}

std::string LimitLine(const RunConfig& config, const PlanInput& input,
                      const RunPlan& plan) {
  if (plan.wait_seconds == 0 && config.sync.interval_auto &&
      config.sync.interval <= config.sync.interval_start)
    return absl::StrFormat("  limit    none: training hides a sync of %s\n",
                           FormatSeconds(plan.sync_seconds));
  const char* limit = "the coordinator's link (--port)";
  if (plan.limited_by_round_trips) {
    limit = "round trips (--round-trip)";
  } else if (plan.limited_by_disk) {
    limit = "the coordinator's disk (--disk)";
  } else if (plan.limited_by_cpu) {
    limit = "the coordinator's CPU (--cores)";
  } else if (!config.store.url.empty() || input.limited_by_links()) {
    limit = "the sites' links (--link)";
  }
  return absl::StrFormat(
      "  limit    %s: a sync takes %s, and workers wait %s a round\n", limit,
      FormatSeconds(plan.sync_seconds),
      FormatSeconds(plan.wait_seconds / static_cast<double>(plan.rounds)));
}

// Returns the share of a fleet's tokens that one site alone needs for the same
// loss. README.md has the sources of the figures.
double WorthOfTokens(double interval, double delay, uint32_t workers) {
  const double loss_percent =
      std::pow(interval / 30, 0.78) * std::log2(workers) / 3 +
      LossOfDelay(delay, workers);
  return std::exp2(-loss_percent / 2.9);
}

// Returns the DelayOfParts that the run's rounds are expected to have.
double ExpectedDelay(const RunConfig& config, const RunPlan& plan) {
  // The share of an overlap that the turns span, if all parts are small.
  constexpr double kSpan = 0.78;
  const bool in_turn =
      config.sync.whole_rounds() && !plan.limited_by_round_trips;
  const double turns = in_turn ? kSpan / (1 + plan.largest_share) : 0;
  return (1 - turns) * plan.kept_overlap / config.sync.interval;
}

// `speed_up` is the fleet's speed in tokens over that of one site.
std::string EstimateLine(const RunConfig& config, const PlanInput& input,
                         const RunPlan& plan, double speed_up) {
  if (!config.StartsFromRandomWeights() || plan.parameters < 50'000'000)
    return "";
  const double delay = ExpectedDelay(config, plan);
  // The published run has 7,900 steps, and either its interval or its number of
  // rounds may be what counts.
  const auto [low, high] =
      std::minmax({WorthOfTokens(config.sync.interval, delay, input.workers),
                   WorthOfTokens(7900.0 / static_cast<double>(plan.rounds),
                                 delay, input.workers)});
  return absl::StrFormat(
      "           as an estimate, %d sites reach a loss %.1f to %.1f times as "
      "fast as one\n",
      input.workers, low * speed_up, high * speed_up);
}

// Says what would let the run have rounds of `interval` steps.
std::string RemedyForFewRounds(const RunConfig& config, const PlanInput& input,
                               const RunPlan& plan, uint32_t interval) {
  const double hidden = absl::ToDoubleSeconds(input.step) * interval / 1.5;
  const bool in_store = !config.store.url.empty();
  std::vector<std::string> steps;
  if (plan.sync_seconds > hidden) {
    const double rate =
        1.1 * static_cast<double>(std::max(plan.bytes_up, plan.bytes_down)) /
        hidden;
    if (rate >
        input.link_rate.value_or(in_store ? kAssumedLinkRate : input.port_rate))
      steps.push_back(absl::StrFormat("--link %.0f", std::ceil(8e-6 * rate)));
    if (!in_store && rate * input.workers > input.port_rate)
      steps.push_back(absl::StrFormat("--port %.0f",
                                      std::ceil(8e-6 * rate * input.workers)));
    if (plan.disk_seconds > hidden)
      steps.push_back(absl::StrFormat(
          "--disk %.0f",
          std::ceil(1.1e-6 * input.disk_rate * plan.disk_seconds / hidden)));
    if (plan.cpu_seconds > hidden * input.cores)
      steps.push_back(absl::StrFormat(
          "--cores %.0f", std::ceil(1.1 * plan.cpu_seconds / hidden)));
    if (steps.empty())
      steps.push_back("a sync of at most " + FormatSeconds(hidden));
  }
  if (!config.sync.interval_auto) {
    steps.push_back(absl::StrCat("a sync.interval of at most ", interval));
  } else if (config.sync.interval_start > interval) {
    steps.push_back(absl::StrCat("a sync.min_interval of at most ", interval));
  }
  return absl::StrJoin(steps, ", ");
}

std::string QualityLines(const RunConfig& config, const PlanInput& input,
                         const RunPlan& plan) {
  const uint32_t enough = IntervalForEnoughRounds(
      static_cast<double>(plan.inner_steps), config.sync.interval);
  if (enough == 0) return "";
  return absl::StrFormat(
      "  quality  the run has only %d rounds of %d steps, which raises the "
      "loss;\n"
      "           to avoid that, it needs %s\n",
      plan.rounds, config.sync.interval,
      RemedyForFewRounds(config, input, plan, enough));
}

// The other keys follow from these, or matter less.
bool IsMainChange(const RunConfig& config, const Advice& advice) {
  if (!advice.IsChange() || config.derived.contains(advice.key)) return false;
  if (advice.key == "sync.interval")
    return std::abs(std::log2(std::stod(advice.advised) /
                              config.sync.interval)) > 0.5;
  return advice.key == "sync.preset" || advice.key == "sync.transfer" ||
         advice.key == "sync.overlap" || advice.key == "outer.momentum" ||
         advice.key == "sync.min_interval" || advice.key == "state.spread" ||
         advice.key == "keep.every" ||
         advice.advised == CodecName(Codec::kInt2);
}

}  // namespace

double PassesOverCorpus(const RunConfig& config) {
  if (config.data.files != nullptr && config.data.text != nullptr) {
    uint64_t sequences = 0;
    for (const DataFile& piece : *config.data.files) sequences += piece.windows;
    return static_cast<double>(config.train.tokens) /
           static_cast<double>(sequences * config.train.seq_len);
  }
  if (!config.data.manifest) return 0;
  const DatasetManifest manifest =
      ReadManifest(FileSystem::Posix(), config.data.manifest->path)
          .value_or(DatasetManifest());
  double tokens = 0;
  for (const DatasetManifest::Shard& shard : manifest.shards)
    tokens += shard.split == "train" ? static_cast<double>(shard.tokens) : 0;
  return tokens > 0 ? static_cast<double>(config.train.tokens) / tokens : 0;
}

std::string PlanSummary(const RunConfig& config, const PlanInput& input,
                        const RunPlan& plan,
                        const std::vector<Advice>& advice) {
  const PausePlan& pauses = plan.pauses.value();
  const double steps =
      absl::ToDoubleSeconds(input.step) * static_cast<double>(plan.inner_steps);
  const double seconds =
      steps / pauses.share_in_steps + plan.first_download_seconds;
  std::string text = absl::StrFormat(
      "%s takes a computed %s, with %.0f%% of the time in steps whose progress "
      "is kept\n",
      config.run, FormatSeconds(seconds), 100 * pauses.share_kept);
  if (input.workers > 1) {
    absl::StrAppendFormat(
        &text, "  alone    one site would take %s for as many tokens\n",
        FormatSeconds(steps * input.workers));
    text += EstimateLine(config, input, plan, steps * input.workers / seconds);
    text += QualityLines(config, input, plan);
  }
  text += LimitLine(config, input, plan);
  if (config.store.url.empty())
    absl::StrAppendFormat(
        &text, "  needs    a coordinator with %s of memory and %s of disk\n",
        FormatBytes(plan.coordinator_bytes), FormatBytes(plan.disk.full));
  absl::StrAppendFormat(&text,
                        "  traffic  %s in and %s out, which costs %.2f at %g "
                        "per GB (prices.egress_gb)%s\n",
                        FormatBytes(plan.ingress), FormatBytes(plan.egress),
                        plan.egress_cost, plan.store.egress_price,
                        absl::StrReplaceAll(TrafficCaveat(config.sync),
                                            {{"; ", ";\n           "}}));
  std::vector<std::string> changes;
  for (const Advice& line : advice) {
    if (!IsMainChange(config, line)) continue;
    changes.push_back(line.key + " to " + line.advised);
    if (line.key.ends_with("interval"))
      absl::StrAppendFormat(&changes.back(), " (%.3g times the traffic)",
                            config.sync.interval / std::stod(line.advised));
  }
  if (plan.suggest_store)
    changes.push_back(absl::StrFormat(
        "to a `store` with %d aggregator%s, for a sync of %s "
        "(docs/scale-out.md)",
        plan.store.aggregators, plan.store.aggregators == 1 ? "" : "s",
        FormatSeconds(plan.store_sync_seconds)));
  if (!changes.empty())
    text += "  change   " + absl::StrJoin(changes, "; ") + "\n";
  text += "\n" + AssumptionLines(config, input);
  if (const double passes = PassesOverCorpus(config); passes > 0)
    absl::StrAppendFormat(&text, "  data     %.2f passes over the text\n",
                          passes);
  return text;
}

}  // namespace diloco
