// `dilococtl plan`: what a run file means in bytes and times, and what is known
// to do well, without a coordinator.
#include <cstdio>
#include <string>
#include <tuple>

#include "absl/strings/numbers.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_format.h"
#include "common/base/status_macros.h"
#include "common/config/numbers.h"
#include "common/model/sharding.h"
#include "coordinator/cli/commands.h"
#include "coordinator/cli/format.h"
#include "coordinator/cli/message_json.h"
#include "coordinator/cli/run_file.h"
#include "coordinator/config/presets.h"
#include "coordinator/plan/plan_advice.h"
#include "coordinator/plan/plan_summary.h"
#include "coordinator/plan/run_plan.h"

namespace diloco {
namespace {

constexpr uint64_t kMostPlannedAggregators = 100'000;
constexpr absl::Duration kAssumedRoundTrip = absl::Milliseconds(50);

absl::Status ReadStoreFlags(const Invocation& invocation, PlanInput& input) {
  if (invocation.Has("link")) {
    double megabits = 0;
    if (!absl::SimpleAtod(invocation.Get("link"), &megabits) ||
        !(megabits >= 1e-3 && megabits < 1e9)) {
      return absl::InvalidArgumentError(absl::StrCat(
          "--link ", invocation.Get("link"),
          ": expected the Mbit/s of a worker's link, such as 1000"));
    }
    input.link_rate = megabits * 1e6 / 8;
  }
  if (invocation.Has("aggregators")) {
    uint32_t count = 0;
    if (!absl::SimpleAtoi(invocation.Get("aggregators"), &count) ||
        count > kMostPlannedAggregators) {
      return absl::InvalidArgumentError(
          absl::StrCat("--aggregators ", invocation.Get("aggregators"),
                       ": expected 0 to ", kMostPlannedAggregators));
    }
    input.aggregators = count;
  }
  return absl::OkStatus();
}

absl::StatusOr<PlanInput> InputOf(const Invocation& invocation,
                                  const RunConfig& config) {
  PlanInput input;
  input.workers = std::min(config.join.expected > 0 || config.in_steps.tokens
                               ? config.join.workers()
                               : std::max(config.join.wait_for, 2u),
                           config.join.max_workers);
  if (invocation.Has("workers")) {
    ASSIGN_OR_RETURN(const uint64_t workers,
                     ParseCount("workers", invocation.Get("workers")));
    if (workers < 1 || workers > config.join.max_workers) {
      return absl::InvalidArgumentError(absl::StrCat(
          "--workers ", workers, ": expected 1 to ", config.join.max_workers,
          ", the run's join.max_workers"));
    }
    input.workers = static_cast<uint32_t>(workers);
  }
  if (invocation.Has("ranks")) {
    ASSIGN_OR_RETURN(const uint64_t ranks,
                     ParseCount("ranks", invocation.Get("ranks")));
    const uint64_t sequences = config.train.batch_tokens / config.train.seq_len;
    if (ranks < 1 || ranks > std::min<uint64_t>(sequences, kMaxRanks)) {
      return absl::InvalidArgumentError(
          absl::StrCat("--ranks ", ranks, ": expected 1 to ", kMaxRanks,
                       ", and no more than the ", sequences,
                       " sequences of train.batch_tokens"));
    }
    input.ranks = static_cast<int>(ranks);
  }
  if (invocation.Has("step")) {
    const std::string problem =
        ParseDurationWithUnit(invocation.Get("step"), &input.step);
    if (!problem.empty() || input.step <= absl::ZeroDuration()) {
      return absl::InvalidArgumentError(
          absl::StrCat("--step ", invocation.Get("step"),
                       ": expected the time of an inner step, as 250ms or 2s",
                       problem.empty() ? "" : "; ", problem));
    }
  }
  for (const auto& [flag, value, unit, expected] :
       {std::tuple("port", &input.port_rate, 1e6 / 8,
                   "Mbit/s of the coordinator's port, as 1000"),
        {"disk", &input.disk_rate, 1e6,
         "the MB/s that the coordinator's disk writes, such as 250"},
        {"cores", &input.cores, 1, "the coordinator's cores, such as 4"}}) {
    if (!invocation.Has(flag)) continue;
    if (!absl::SimpleAtod(invocation.Get(flag), value) ||
        !(*value > 0 && *value < 1e9))
      return absl::InvalidArgumentError(absl::StrCat(
          "--", flag, " ", invocation.Get(flag), ": expected ", expected));
    *value *= unit;
  }
  input.round_trip = kAssumedRoundTrip;
  if (invocation.Has("round-trip")) {
    const std::string& text = invocation.Get("round-trip");
    if (!absl::ParseDuration(text, &input.round_trip) ||
        input.round_trip < absl::ZeroDuration() ||
        input.round_trip > absl::Minutes(1)) {
      return absl::InvalidArgumentError(
          absl::StrCat("--round-trip ", text,
                       ": expected the time from a site to the coordinator and "
                       "back, such as 80ms"));
    }
  }
  RETURN_IF_ERROR(ReadStoreFlags(invocation, input));
  return input;
}

std::string Rate(double bytes) { return FormatBytes(bytes) + "/s"; }

std::string StorePlanText(const RunConfig& config, const StorePlan& store,
                          const PlanInput& input) {
  return absl::StrFormat(
      "through the store, computed for %s a worker (--link) and %s an "
      "aggregator:\n"
      "  a round      %s: upload %s, validation %s, outer step %s, download "
      "%s\n"
      "  aggregators  %d (--aggregators), with up to %s of memory each\n"
      "  storage      %s, and %s by the end with the kept versions; peak "
      "traffic "
      "%.1f Gbit/s\n"
      "  requests     about %s PUT and %s GET a round, in %d slice%s\n"
      "  egress       %s a round, which costs %.2f, or %.2f over the run, at "
      "%g per GB (%sprices.egress_gb)\n",
      Rate(input.link_rate.value_or(kAssumedLinkRate)), Rate(kAggregatorRate),
      FormatSeconds(store.round_seconds), FormatSeconds(store.upload_seconds),
      FormatSeconds(store.validate_seconds),
      FormatSeconds(store.aggregate_seconds),
      FormatSeconds(store.download_seconds), store.aggregators,
      FormatBytes(store.aggregator_bytes), FormatBytes(store.stored_bytes),
      FormatBytes(store.stored_bytes_at_end), store.peak_rate * 8 / 1e9,
      FormatCount(store.puts), FormatCount(store.gets), store.slices,
      store.slices == 1 ? "" : "s", FormatBytes(store.egress_bytes),
      store.egress_cost, store.egress_cost_of_run, store.egress_price,
      config.prices.egress_gb > 0 ? "" : "assumed; set ");
}

nlohmann::ordered_json StorePlanJson(const RunConfig& config,
                                     const RunPlan& plan) {
  const StorePlan& store = plan.store;
  return {{"in_use", !config.store.url.empty()},
          {"suggested", plan.suggest_store},
          {"basis", "computed"},
          {"slices", store.slices},
          {"aggregators", store.aggregators},
          {"aggregator_bytes", store.aggregator_bytes},
          {"round_seconds", store.round_seconds},
          {"upload_seconds", store.upload_seconds},
          {"validate_seconds", store.validate_seconds},
          {"aggregate_seconds", store.aggregate_seconds},
          {"download_seconds", store.download_seconds},
          {"peak_rate", store.peak_rate},
          {"stored_bytes", store.stored_bytes},
          {"stored_bytes_at_end", store.stored_bytes_at_end},
          {"puts_per_round", store.puts},
          {"gets_per_round", store.gets},
          {"egress_per_round", store.egress_bytes},
          {"egress_price", store.egress_price},
          {"egress_cost_per_round", store.egress_cost},
          {"egress_cost", store.egress_cost_of_run}};
}

std::string PlanText(const RunConfig& config, const RunPlan& plan,
                     const std::optional<SitePlan>& site,
                     const PlanInput& input, std::vector<Advice> advice) {
  const RunConfig::Sync& sync = config.sync;
  std::string text = absl::StrFormat(
      "run %s: %s parameters, %s; H %d, overlap %s %s, mix %g, up %s, down "
      "%s\n",
      config.run, FormatCount(static_cast<uint64_t>(plan.parameters)),
      plan.fragments.size() == 1
          ? std::string("one fragment")
          : absl::StrCat(plan.fragments.size(), " fragments, ",
                         FragmentPatternName(sync.fragments.pattern)),
      sync.interval, OverlapText(sync),
      sync.merge == MergeMode::kExact ? "exact" : "slip", sync.mix,
      CodecName(sync.up), CodecName(sync.down));
  const size_t listed = sync.stagger ? plan.fragments.size() : 0;
  if (listed > 0)
    absl::StrAppendFormat(&text, "%8s %8s %10s %7s %7s %10s %10s\n", "FRAGMENT",
                          "TENSORS", "PARAMETERS", "SHARE", "OFFSET", "UP",
                          "DOWN");
  for (size_t f = 0; f < listed; ++f) {
    const FragmentPlan& fragment = plan.fragments[f];
    absl::StrAppendFormat(
        &text, "%8d %8d %10s %6.1f%% %7d %10s %10s\n", f, fragment.tensors,
        FormatCount(static_cast<uint64_t>(fragment.parameters)),
        100.0 * static_cast<double>(fragment.parameters) /
            static_cast<double>(plan.parameters),
        fragment.offset, FormatBytes(static_cast<double>(fragment.bytes_up)),
        FormatBytes(static_cast<double>(fragment.bytes_down)));
  }
  const double k = input.workers;
  const bool in_store = !config.store.url.empty();
  absl::StrAppendFormat(
      &text,
      "%d workers at %s a step: %d inner steps each, %d rounds%s, %s of "
      "steps%s\n"
      "  a worker     up %s mean, %s peak; down %s mean, %s peak\n"
      "  %-12s in %s mean, out %s mean; over the run in %s, out %s\n"
      "  the largest exchange has %.1f%% of the model; peaks fit it into %d "
      "step%s\n"
      "  synchronous training would upload %.0f times as much, and move %.0f "
      "times as much in all\n"
      "  memory       coordinator %s, worker %s and %s\n",
      input.workers, absl::FormatDuration(input.step), plan.inner_steps,
      plan.rounds,
      plan.fragments.size() == 1 || sync.whole_rounds() ? ""
                                                        : " of each fragment",
      FormatSeconds(static_cast<double>(plan.inner_steps) *
                    absl::ToDoubleSeconds(input.step)),
      plan.wait_seconds < 1
          ? ""
          : absl::StrCat(" and ", FormatSeconds(plan.wait_seconds),
                         " of waiting"),
      Rate(plan.mean_up), Rate(plan.peak_up), Rate(plan.mean_down),
      Rate(plan.peak_down), in_store ? "the store" : "coordinator",
      Rate(k * plan.mean_up), Rate(k * plan.mean_down),
      FormatBytes(plan.ingress), FormatBytes(plan.egress),
      sync.stagger ? 100 * plan.largest_share : 100,
      std::max(1u, sync.overlap + plan.kept_overlap),
      sync.overlap + plan.kept_overlap > 1 ? "s" : "", plan.ratio_up,
      plan.ratio_total,
      FormatBytes(static_cast<double>(plan.coordinator_bytes)),
      FormatBytes(static_cast<double>(plan.worker_bytes)),
      config.model.HasOwnLoop() ? "the Python process" : "activations");
  if (!config.model.HasOwnLoop()) {
    absl::StrAppendFormat(
        &text,
        "  GPU worker   device %s for one sequence in %s, %s with "
        "recomputation; "
        "host %s%s\n",
        FormatBytes(plan.device_bytes), PrecisionName(config.train.precision),
        FormatBytes(plan.device_bytes_recompute), FormatBytes(plan.host_bytes),
        input.ranks > 1 ? " over all ranks" : "");
  }
  absl::StrAppendFormat(
      &text,
      "  checkpoint   %s more host memory, to write it in the background\n",
      FormatBytes(plan.checkpoint_bytes));
  for (const RunPlan::Rank& rank : plan.island) {
    absl::StrAppendFormat(
        &text,
        "  %-12s device %s each, %s with recomputation (island.shard %s)\n",
        absl::StrCat(input.ranks, " ranks"), FormatBytes(rank.device_bytes),
        FormatBytes(rank.device_bytes_recompute), rank.shard);
  }
  if (site.has_value()) text += site->Text();
  if (!plan.island.empty()) {
    absl::StrAppendFormat(&text, "  %-12s %s\n", "",
                          "use the first mode that fits without recomputation");
  }
  if (const std::optional<PausePlan>& pauses = plan.pauses) {
    absl::StrAppendFormat(
        &text,
        "  pauses       each interval: sync %s, network %s, evaluation %s, "
        "checkpoints %s\n"
        "  in steps     %.0f%% of the time, computed for H100s "
        "(docs/gpus.md)\n",
        FormatSeconds(pauses->sync_seconds),
        FormatSeconds(pauses->network_seconds),
        FormatSeconds(pauses->evaluation_seconds),
        FormatSeconds(pauses->checkpoint_seconds),
        100 * pauses->share_in_steps);
    if (pauses->optimizer.flops > 0) {
      absl::StrAppendFormat(
          &text, "  optimiser    %.3g FLOPs, or %s of each step on H100s\n",
          pauses->optimizer.flops, FormatSeconds(pauses->optimizer.seconds));
    }
  }
  if (in_store) {
    absl::StrAppendFormat(&text, "  disk         worker %s\n",
                          FormatBytes(plan.scratch_bytes));
  } else {
    absl::StrAppendFormat(
        &text, "  disk         coordinator %s (at least %s), worker %s\n",
        FormatBytes(plan.disk.full),
        FormatBytes(std::min(plan.disk.full, plan.disk.least)),
        FormatBytes(plan.scratch_bytes));
    absl::StrAppendFormat(
        &text,
        "               %s of it for versions such as the best; each pinned "
        "version adds up to %s\n"
        "  coordinator  writes %s over the run, and takes %s of CPU a round\n",
        FormatBytes(plan.disk.reserve), FormatBytes(plan.disk.kept_model),
        FormatBytes(plan.written_bytes), FormatSeconds(plan.cpu_seconds));
  }
  if (!in_store && plan.snapshot_interval < config.state.image_every) {
    absl::StrAppendFormat(&text,
                          "  snapshots    every %d version%s, because the "
                          "uploads outweigh them\n",
                          plan.snapshot_interval,
                          plan.snapshot_interval == 1 ? "" : "s");
  }
  if (plan.cost_per_billion > 0) {
    absl::StrAppendFormat(
        &text,
        "  cost         %.2f for workers, %.2f for egress; %.2f per billion "
        "tokens\n",
        plan.gpu_cost, plan.egress_cost, plan.cost_per_billion);
  }
  if (in_store) text += StorePlanText(config, plan.store, input);
  absl::StrAppendFormat(&text, "%s\n", PresetText(config));
  std::erase_if(advice, [](const Advice& line) { return !line.IsChange(); });
  if (advice.empty()) return text;
  int width = 18;
  for (const Advice& line : advice)
    width = std::max<int>(width, line.key.size());
  absl::StrAppendFormat(&text, "%-*s %-10s %-10s %s\n", width, "KEY", "FILE",
                        "ADVISED", "WHY");
  for (const Advice& line : advice) {
    absl::StrAppendFormat(&text, "%-*s %-10s %-10s %s\n", width, line.key,
                          line.value, line.advised, line.reason);
  }
  return text;
}

nlohmann::ordered_json PlanJson(const RunConfig& config, const RunPlan& plan,
                                const std::optional<SitePlan>& site,
                                const std::vector<Advice>& advice) {
  nlohmann::ordered_json json;
  const PresetRow& preset = RowOf(config.sync.preset);
  json["preset"] = {{"name", preset.name},
                    {"source", preset.source},
                    {"published", preset.published}};
  for (const PresetKey& key : PresetKeys(config)) {
    json["preset"]["keys"][key.key] = {{"preset", key.preset},
                                       {"file", key.file}};
  }
  json["parameters"] = plan.parameters;
  json["inner_steps"] = plan.inner_steps;
  json["rounds"] = plan.rounds;
  json["fragments"] = nlohmann::ordered_json::array();
  for (const FragmentPlan& fragment : plan.fragments) {
    json["fragments"].push_back({{"tensors", fragment.tensors},
                                 {"parameters", fragment.parameters},
                                 {"offset", fragment.offset},
                                 {"first_due", fragment.first_due},
                                 {"bytes_up", fragment.bytes_up},
                                 {"bytes_down", fragment.bytes_down}});
  }
  json["largest_share"] = plan.largest_share;
  json["mean_up"] = plan.mean_up;
  json["mean_down"] = plan.mean_down;
  json["peak_up"] = plan.peak_up;
  json["peak_down"] = plan.peak_down;
  json["ingress"] = plan.ingress;
  json["egress"] = plan.egress;
  json["gpu_cost"] = plan.gpu_cost;
  json["egress_cost"] = plan.egress_cost;
  json["cost_per_billion"] = plan.cost_per_billion;
  json["ratio_up"] = plan.ratio_up;
  json["ratio_total"] = plan.ratio_total;
  json["sync_seconds"] = plan.sync_seconds;
  json["disk_seconds"] = plan.disk_seconds;
  json["cpu_seconds"] = plan.cpu_seconds;
  json["written_bytes"] = plan.written_bytes;
  json["snapshot_interval"] = plan.snapshot_interval;
  json["wait_seconds"] = plan.wait_seconds;
  json["first_download_seconds"] = plan.first_download_seconds;
  json["coordinator_bytes"] = plan.coordinator_bytes;
  json["worker_bytes"] = plan.worker_bytes;
  json["device_bytes"] = plan.device_bytes;
  json["device_bytes_recompute"] = plan.device_bytes_recompute;
  json["host_bytes"] = plan.host_bytes;
  json["checkpoint_bytes"] = plan.checkpoint_bytes;
  for (const RunPlan::Rank& rank : plan.island) {
    json["island"][rank.shard] = {
        {"device_bytes", rank.device_bytes},
        {"device_bytes_recompute", rank.device_bytes_recompute}};
  }
  if (const std::optional<PausePlan>& pauses = plan.pauses) {
    json["pauses"] = {{"basis", "computed"},
                      {"sync_seconds", pauses->sync_seconds},
                      {"network_seconds", pauses->network_seconds},
                      {"evaluation_seconds", pauses->evaluation_seconds},
                      {"checkpoint_seconds", pauses->checkpoint_seconds},
                      {"share_in_steps", pauses->share_in_steps},
                      {"share_kept", pauses->share_kept}};
    json["optimizer"] = {{"basis", "computed"},
                         {"flops_per_step", pauses->optimizer.flops},
                         {"seconds_per_step", pauses->optimizer.seconds}};
  }
  if (site.has_value()) json["python_site"] = site->Json();
  json["disk_bytes"] = plan.disk.full;
  json["disk_bytes_least"] = plan.disk.least;
  json["disk_bytes_reserve"] = plan.disk.reserve;
  json["disk_bytes_per_pin"] = plan.disk.kept_model;
  json["scratch_bytes"] = plan.scratch_bytes;
  json["store"] = StorePlanJson(config, plan);
  json["advice"] = nlohmann::ordered_json::array();
  for (const Advice& line : advice) {
    json["advice"].push_back({{"key", line.key},
                              {"file", line.value},
                              {"known_good", line.advised},
                              {"reason", line.reason}});
  }
  return json;
}

absl::Status RunPlanCommand(const Invocation& invocation) {
  ASSIGN_OR_RETURN(LoadedRun loaded, LoadRunFile(invocation.positional[0]));
  ASSIGN_OR_RETURN(const PlanInput input, InputOf(invocation, loaded.config));
  ASSIGN_OR_RETURN(loaded.config, WithPlannedInterval(loaded.config, input));
  ASSIGN_OR_RETURN(RunPlan plan, PlanOf(loaded.config, input));
  const auto site = PlanPythonSite(loaded.config, input, plan);
  ASSIGN_OR_RETURN(const std::vector<Advice> advice,
                   AdviceFor(loaded.config, input));
  const std::string text =
      invocation.json
          ? JsonLine(PlanJson(loaded.config, plan, site, advice)) + "\n"
          : PlanSummary(loaded.config, input, plan, advice) + "\n" +
                (invocation.Has("details")
                     ? PlanText(loaded.config, plan, site, input, advice)
                     : "--details adds the memory and disk of each machine, "
                       "and the reasons for changes.\n");
  std::fputs(text.c_str(), stdout);
  return absl::OkStatus();
}

}  // namespace

CommandSpec PlanCommand() {
  CommandSpec command;
  command.name = "plan";
  command.summary = "estimate a run's time, traffic and memory";
  command.positional = {"FILE"};
  command.flags = {
      {"workers", "K", "number of workers (default: join.expected, or 2)"},
      {"ranks", "N", "ranks of each worker's island (default: 1)"},
      {"step", "TIME", "time per inner step, such as 250ms (default: 1s)"},
      {"port", "MBIT/S", "coordinator's bandwidth (default: 1000)"},
      {"disk", "MB/S", "write speed of the coordinator's disk (default: 250)"},
      {"cores", "N", "the coordinator's cores (default: 4)"},
      {"link", "MBIT/S",
       "a worker's bandwidth (default: --port, or 1000 to a store)"},
      {"round-trip", "TIME",
       "from a worker to the coordinator and back (default: 50ms)"},
      {"aggregators", "N", "aggregators of a store run (default: enough)"},
      {"details", "",
       "also print all figures, and the reason for each change"}};
  command.details =
      "Starts nothing. Prints the run's time, its limit, its needs and what "
      "to\n"
      "change. For a run with `store`, --details adds the time of a round,\n"
      "aggregators, storage, requests and the cost of egress.\n";
  command.example =
      "  dilococtl plan run.yaml --workers 8 --step 400ms --port 10000\n";
  command.run = RunPlanCommand;
  return command;
}

}  // namespace diloco
