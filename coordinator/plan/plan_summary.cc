#include "coordinator/plan/plan_summary.h"

#include <cmath>

#include "absl/strings/str_cat.h"
#include "absl/strings/str_format.h"
#include "common/base/quantities.h"
#include "common/data/dataset_manifest.h"

namespace diloco {
namespace {

constexpr int kMostChanges = 4;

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
               : absl::StrFormat(" --port %g --disk %g", 8e-6 * input.port_rate,
                                 1e-6 * input.disk_rate),
      input.link_rate ? ""
                      : "; most links are slower, so give yours with --link");
}

std::string LimitLine(const RunConfig& config, const PlanInput& input,
                      const RunPlan& plan) {
  const char* limit = "the coordinator's link (--port)";
  if (plan.limited_by_round_trips) {
    limit = "round trips (--round-trip)";
  } else if (plan.limited_by_disk) {
    limit = "the coordinator's disk (--disk)";
  } else if (!config.store.url.empty() || input.limited_by_links()) {
    limit = "the sites' links (--link)";
  }
  return absl::StrFormat(
      "  limit    %s: a sync takes %s, of which workers wait %s\n", limit,
      FormatSeconds(plan.sync_seconds),
      FormatSeconds(plan.wait_seconds / static_cast<double>(plan.rounds)));
}

// The other keys follow from these, or matter less.
bool IsMainChange(const RunConfig& config, const Advice& advice) {
  if (advice.value == advice.advised || config.derived.contains(advice.key))
    return false;
  if (advice.key == "sync.interval")
    return std::abs(std::log2(std::stod(advice.advised) /
                              config.sync.interval)) > 0.5;
  return advice.key == "sync.preset" || advice.key == "sync.transfer" ||
         advice.key == "sync.overlap" || advice.key == "outer.momentum";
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
  std::string text = absl::StrFormat(
      "%s takes a computed %s, with %.0f%% of the time in steps whose progress "
      "is kept\n",
      config.run, FormatSeconds(steps / pauses.share_in_steps),
      100 * pauses.share_kept);
  absl::StrAppend(&text, AssumptionLines(config, input),
                  LimitLine(config, input, plan));
  if (const double passes = PassesOverCorpus(config); passes > 0)
    absl::StrAppendFormat(&text, "  data     %.2f passes over the text\n",
                          passes);
  absl::StrAppendFormat(
      &text,
      "  egress   %s, which costs %.2f at %g per GB (prices.egress_gb)\n",
      FormatBytes(plan.egress), 1e-9 * plan.egress * plan.store.egress_price,
      plan.store.egress_price);
  int changes = 0;
  for (const Advice& line : advice) {
    if (IsMainChange(config, line) && ++changes <= kMostChanges)
      absl::StrAppendFormat(&text, "  change   %s to %s: %s\n", line.key,
                            line.advised, line.reason);
  }
  if (plan.suggest_store) {
    absl::StrAppendFormat(&text,
                          "  change   to a `store` with %d aggregator%s: a "
                          "sync then takes %s (docs/scale-out.md)\n",
                          plan.store.aggregators,
                          plan.store.aggregators == 1 ? "" : "s",
                          FormatSeconds(plan.store_sync_seconds));
  }
  return text;
}

}  // namespace diloco
