#include "coordinator/plan/plan_summary.h"

#include <cmath>

#include "absl/strings/str_cat.h"
#include "absl/strings/str_format.h"
#include "absl/strings/str_join.h"
#include "common/base/quantities.h"
#include "common/data/dataset_manifest.h"
#include "coordinator/core/auto_interval.h"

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
               : absl::StrFormat(" --port %g --disk %g --cores %g",
                                 8e-6 * input.port_rate, 1e-6 * input.disk_rate,
                                 input.cores),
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
  std::string text = absl::StrFormat(
      "%s takes a computed %s, with %.0f%% of the time in steps whose progress "
      "is kept\n",
      config.run, FormatSeconds(steps / pauses.share_in_steps),
      100 * pauses.share_kept);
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
                        TrafficCaveat(config.sync));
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
