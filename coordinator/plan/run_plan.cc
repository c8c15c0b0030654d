#include "coordinator/plan/run_plan.h"

#include <algorithm>
#include <cmath>
#include <numeric>

#include "common/base/status_macros.h"
#include "common/model/fragments.h"
#include "common/model/initialiser.h"
#include "common/model/training_cost.h"
#include "common/tensor/part_file.h"
#include "coordinator/aggregate/outer_rules.h"
#include "coordinator/aggregate/snapshot_interval.h"
#include "coordinator/config/derived.h"
#include "coordinator/core/auto_interval.h"
#include "coordinator/core/overlap.h"

namespace diloco {
namespace {

constexpr uint64_t kFixedMemory = 96 << 20;
constexpr uint64_t kFixedWorkerMemory = 160 << 20;  // Mostly LibTorch.
// The buffers of the threads that encode, download and hash beside training.
constexpr uint64_t kBackgroundMemory = 200 << 20;
constexpr double kNoticeableSeconds = 5;  // Of transfers in a round.
// A store is suggested if it makes a round at least this many times as fast.
constexpr double kWorthwhileSpeedup = 2;
// The calls of a sync that wait for each other.
constexpr double kLocalRoundTrips = 6;
constexpr double kStoreRoundTrips = 14;
// The coordinator's CPU seconds, as tests/bench/vm_bench.cc measures them.
constexpr double kCpuPerParameter = 13e-9;
constexpr double kCpuPerByteMoved = 4e-9;

uint64_t CeilDiv(uint64_t a, uint64_t b) {
  return a / b + (a % b != 0 ? 1 : 0);
}

uint64_t StepsOfRun(const RunConfig& config, uint32_t workers) {
  return CeilDiv(config.train.tokens, config.train.batch_tokens * workers);
}

// The first rounds may have another interval.
uint64_t RoundsOfRun(const RunConfig::Sync& sync, uint64_t steps) {
  const uint64_t first = uint64_t{sync.rounds_first} * sync.interval_first;
  if (first == 0) return CeilDiv(steps, sync.interval);
  if (steps <= first) return CeilDiv(steps, sync.interval_first);
  return sync.rounds_first + CeilDiv(steps - first, sync.interval);
}

// At the same time, on one worker.
int64_t FragmentsInFlight(const RunConfig::Sync& sync, uint32_t fragments) {
  // Where merges slip, a slow link can hold up all of them.
  if (!sync.stagger || sync.merge == MergeMode::kSlip) return fragments;
  return std::max<int64_t>(
      1, CeilDiv(uint64_t{sync.overlap} * fragments, sync.interval));
}

// A merge that slips needs the values of the take, which a flattened update no
// longer holds.
int CopiesOfTake(const RunConfig::Sync& sync) {
  if (MayLeaseOverlap(sync) && (sync.overlap_auto || sync.overlap_share > 0))
    return 1;
  if (sync.merge != MergeMode::kSlip) return sync.overlap > 0 ? 1 : 0;
  return sync.overlap > 0 && sync.flatten ? 2 : 1;
}

// Sets the costs, for which the pauses must be known.
void AddCosts(const RunConfig& config, const PlanInput& input, RunPlan& plan) {
  const PausePlan pauses = plan.pauses.value_or(PausePlan());
  const double seconds = absl::ToDoubleSeconds(input.step) *
                             static_cast<double>(plan.inner_steps) +
                         plan.wait_seconds + plan.first_download_seconds +
                         static_cast<double>(plan.rounds) *
                             (pauses.sync_seconds + pauses.evaluation_seconds +
                              pauses.checkpoint_seconds);
  plan.gpu_cost = config.prices.gpu_hour * input.workers * seconds /
                  absl::ToDoubleSeconds(absl::Hours(1));
  plan.egress_cost = plan.store.egress_price * plan.egress / 1e9;
  if (config.prices.gpu_hour == 0 && config.prices.egress_gb == 0) return;
  plan.cost_per_billion = (plan.gpu_cost + plan.egress_cost) /
                          (static_cast<double>(config.train.tokens) / 1e9);
}

StorePlan StorePlanOfRun(const RunConfig& config, const PlanInput& input,
                         const RunPlan& plan) {
  const Codec down = config.sync.down;
  StorePlanInput store;
  for (const FragmentPlan& fragment : plan.fragments)
    store.fragment_elements.push_back(fragment.elements);
  store.up = config.sync.up;
  store.down = down;
  store.copies = 1 + OuterStateLayout(config.outer.rule, down, 0).copies();
  store.workers = input.workers;
  store.link_rate = input.link_rate.value_or(kAssumedLinkRate);
  store.aggregators = input.aggregators;
  store.rounds = plan.rounds;
  store.keep_last = config.keep.last;
  store.keep_every = config.keep.every;
  store.selected_models = SelectedModels(config);
  if (config.prices.egress_gb > 0) store.egress_price = config.prices.egress_gb;
  return StorePlanOf(store);
}

// Returns the bytes a second that a worker gets while all workers transfer.
double RateOfOneWorker(const RunConfig& config, const PlanInput& input) {
  if (!config.store.url.empty())
    return input.link_rate.value_or(kAssumedLinkRate);
  return std::min(input.port_rate / input.workers,
                  input.link_rate.value_or(input.port_rate));
}

// Returns the seconds for which the bytes of each separate exchange travel.
std::vector<double> TransferTimes(const RunConfig& config,
                                  const PlanInput& input, const RunPlan& plan) {
  if (!config.store.url.empty()) {
    if (config.sync.stagger) return plan.store.fragment_seconds;
    return {plan.store.round_seconds};
  }
  const double rate = RateOfOneWorker(config, input);
  if (!config.sync.stagger) {
    // Only the slower direction counts, and one fragment of the other.
    const auto [less, more] = std::minmax(plan.bytes_up, plan.bytes_down);
    return {(static_cast<double>(more) +
             plan.largest_share * static_cast<double>(less)) /
            rate};
  }
  std::vector<double> times;
  times.reserve(plan.fragments.size());
  for (const FragmentPlan& fragment : plan.fragments)
    times.push_back(
        static_cast<double>(fragment.bytes_up + fragment.bytes_down) / rate);
  return times;
}

void AddSyncTimes(const RunConfig& config, const PlanInput& input,
                  RunPlan& plan) {
  const RunConfig::Sync& sync = config.sync;
  const bool in_store = !config.store.url.empty();
  if (!in_store) {
    plan.disk_seconds =
        static_cast<double>(input.workers * plan.bytes_up + plan.bytes_down) /
        input.disk_rate;
    plan.cpu_seconds = kCpuPerParameter * static_cast<double>(plan.parameters) +
                       kCpuPerByteMoved * input.workers *
                           static_cast<double>(plan.bytes_up + plan.bytes_down);
  }
  const std::vector<double> transfers = TransferTimes(config, input, plan);
  const double sending = std::reduce(transfers.begin(), transfers.end());
  const double busy =
      std::max(plan.disk_seconds, plan.cpu_seconds / input.cores);
  const double slowdown = std::max(1.0, busy / sending);
  const double round_trip = absl::ToDoubleSeconds(input.round_trip);
  const double calls =
      round_trip * (in_store ? kStoreRoundTrips : kLocalRoundTrips);
  const auto count = static_cast<double>(transfers.size());
  plan.limited_by_cpu = slowdown > 1 && busy > plan.disk_seconds;
  plan.limited_by_disk = slowdown > 1 && !plan.limited_by_cpu;
  plan.limited_by_round_trips = count * calls > sending * slowdown;
  plan.store_sync_seconds =
      plan.store.round_seconds + count * kStoreRoundTrips * round_trip;
  const double step = absl::ToDoubleSeconds(input.step);
  for (const double transfer : transfers) {
    const double exchange = transfer * slowdown + calls;
    plan.longest_exchange = std::max(plan.longest_exchange, exchange);
    plan.sync_seconds += exchange;
    const Pace pace = {
        .step = step,
        .upload = exchange,
        .overlap = OverlapShare(sync, exchange / (step * sync.interval)) +
                   static_cast<double>(sync.overlap) / sync.interval};
    plan.kept_overlap = sync.overlap > 0 ? 0 : pace.Overlapped(sync.interval);
    plan.wait_seconds +=
        static_cast<double>(plan.rounds) * pace.Wait(sync.interval);
  }
  // Staggered fragments share the link, which must carry all in an interval.
  plan.wait_seconds =
      std::max(plan.wait_seconds,
               static_cast<double>(plan.rounds) *
                   (std::max(busy, sending / 2) - sync.interval * step));
}

// Plays the first rounds on the disk. Snapshots and exports are written between
// two syncs, and what does not fit there delays the second.
void AddWrites(const RunConfig& config, const PlanInput& input,
               const Layout& layout, RunPlan& plan) {
  const auto rounds = static_cast<double>(plan.rounds);
  const double step = absl::ToDoubleSeconds(input.step);
  const double idle = config.sync.interval * step + plan.wait_seconds / rounds -
                      plan.disk_seconds;
  const double headroom =
      std::max(0.0, plan.kept_overlap * step - plan.sync_seconds);
  const SnapshotTurns turns = {plan.snapshot_interval, config.keep.every};
  const uint64_t of_element = CopiesInSnapshot(config) * sizeof(float);
  const uint64_t played = std::min<uint64_t>(plan.rounds, 100'000);
  double bytes = 0, stalls = 0, backlog = 0;
  for (uint64_t round = 1; round <= played; ++round) {
    const auto is_due = [round](uint64_t n) { return n > 0 && round % n == 0; };
    uint64_t burst = 0;
    for (uint32_t f = 0; f < layout.fragments.size(); ++f) {
      if (config.state.spread ? turns.IsDue(layout, f, round, round)
                              : is_due(turns.every) || is_due(turns.keep_every))
        burst += of_element * layout.fragments[f].elements;
    }
    const uint64_t exported =
        is_due(config.exports.every) ? plan.disk.export_writes : 0;
    bytes += static_cast<double>(burst + exported);
    if (!config.state.spread) burst += exported;
    backlog += static_cast<double>(burst) / input.disk_rate - idle;
    stalls += std::max(0.0, backlog - headroom);
    backlog = std::clamp(backlog, 0.0, headroom);
  }
  const double scale = rounds / static_cast<double>(played);
  plan.written_bytes =
      scale * bytes + plan.ingress +
      static_cast<double>(of_element * layout.elements) +
      rounds * static_cast<double>(plan.bytes_down + plan.disk.journal);
  plan.stall_seconds = scale * stalls;
  plan.limited_by_disk |=
      plan.stall_seconds > std::max(plan.wait_seconds, 0.01 * rounds * idle);
  plan.wait_seconds += plan.stall_seconds;
}

}  // namespace

absl::StatusOr<RunPlan> PlanOf(const RunConfig& config,
                               const PlanInput& input) {
  ASSIGN_OR_RETURN(const Layout layout,
                   ModelLayout(config.model, config.sync.fragments));
  const auto count = static_cast<uint32_t>(layout.fragments.size());
  const uint32_t interval = config.sync.interval;
  RunPlan plan;
  plan.parameters = layout.parameters;
  plan.inner_steps = StepsOfRun(config, input.workers);
  plan.rounds = RoundsOfRun(config.sync, plan.inner_steps);
  uint64_t largest_up = 0;
  uint64_t largest_down = 0;
  int64_t largest = 0;
  for (uint32_t f = 0; f < count; ++f) {
    FragmentPlan& fragment = plan.fragments.emplace_back();
    for (const TensorSpec& tensor : layout.tensors) {
      if (tensor.decl.fragment != static_cast<int>(f)) continue;
      ++fragment.tensors;
      fragment.parameters += tensor.elements;
    }
    fragment.first_due =
        config.sync.stagger ? FirstDueStep(f, count, interval) : interval;
    fragment.offset = fragment.first_due % interval;
    const int64_t elements = layout.fragments[f].elements;
    fragment.elements = elements;
    fragment.bytes_up = PartFileBytes(
        config.sync.fragments.CodecOf(f, config.sync.up), elements);
    fragment.bytes_down = PartFileBytes(
        config.sync.fragments.CodecOf(f, config.sync.down), elements);
    plan.bytes_up += fragment.bytes_up;
    plan.bytes_down += fragment.bytes_down;
    largest = std::max(largest, elements);
    largest_up = std::max(largest_up, fragment.bytes_up);
    largest_down = std::max(largest_down, fragment.bytes_down);
  }
  plan.largest_share =
      static_cast<double>(largest) / static_cast<double>(layout.elements);

  const double step = absl::ToDoubleSeconds(input.step);
  const double window = step * interval;
  plan.mean_up = static_cast<double>(plan.bytes_up) / window;
  plan.mean_down = static_cast<double>(plan.bytes_down) / window;
  plan.store = StorePlanOfRun(config, input, plan);
  AddSyncTimes(config, input, plan);
  // Up and down have half of the overlap each.
  const double room =
      step * std::max(1u, config.sync.overlap + plan.kept_overlap) / 2;
  const bool together = !config.sync.stagger;
  plan.peak_up =
      static_cast<double>(together ? plan.bytes_up : largest_up) / room;
  plan.peak_down =
      static_cast<double>(together ? plan.bytes_down : largest_down) / room;
  const double exchanges =
      static_cast<double>(plan.rounds) * static_cast<double>(input.workers);
  const bool seeded =
      config.StartsFromRandomWeights() && config.model.named_tensors == nullptr;
  double model_bytes = 0;
  for (uint32_t f = 0; f < layout.fragments.size(); ++f) {
    if (seeded && IsBuiltAtSites(layout, f, config.sync.down)) break;
    model_bytes += 4.0 * static_cast<double>(layout.fragments[f].elements);
  }
  plan.egress = exchanges * static_cast<double>(plan.bytes_down) +
                input.workers * model_bytes;
  plan.first_download_seconds = model_bytes / RateOfOneWorker(config, input);
  plan.ingress = exchanges * static_cast<double>(plan.bytes_up);
  const double k = input.workers;
  const bool in_store = !config.store.url.empty();
  plan.snapshot_interval =
      in_store ? 1 : SnapshotIntervalOf(config, layout, input.workers);
  if (!in_store) {
    plan.disk = DiskNeedOf(config, layout, input.workers, plan.rounds);
    AddWrites(config, input, layout, plan);
  }
  plan.suggest_store =
      !in_store && !plan.limited_by_disk &&
      plan.sync_seconds > kNoticeableSeconds &&
      plan.sync_seconds >= kWorthwhileSpeedup * plan.store_sync_seconds &&
      plan.wait_seconds >
          kSyncShare * step * static_cast<double>(plan.inner_steps);
  const double ring = 2 * (k - 1) / k * 4 *
                      static_cast<double>(plan.parameters) *
                      static_cast<double>(plan.inner_steps);
  const double sent =
      static_cast<double>(plan.rounds) * static_cast<double>(plan.bytes_up);
  plan.ratio_up = ring / sent;
  plan.ratio_total = 2 * ring /
                     (sent + static_cast<double>(plan.rounds) *
                                 static_cast<double>(plan.bytes_down));
  // Theta, the outer momentum and what a lossy downlink has lost; a worker has
  // theta, its own copy, gradients and two moments, and what an encoding lost
  // where that is kept.
  const auto fp32 = static_cast<uint64_t>(4 * layout.elements);
  plan.coordinator_bytes = CopiesInSnapshot(config) * fp32 + kFixedMemory;
  const bool residual = MakeRunSettings(config, layout).error_feedback;
  plan.worker_bytes = (5 + (residual ? 1 : 0)) * fp32 + kFixedWorkerMemory;
  // While a fragment is under way: its new residual and, with overlap, its
  // copy; or the file that is being applied.
  const int64_t in_flight = FragmentsInFlight(config.sync, count);
  plan.worker_bytes +=
      4 * std::max(largest, std::min(in_flight * largest, layout.elements) *
                                (residual + CopiesOfTake(config.sync)));
  if (config.sync.overlap > 0 || !config.sync.stagger) {
    plan.worker_bytes += kBackgroundMemory;
  }
  if (in_store) {
    // The coordinator holds no model, but does the work of absent aggregators.
    plan.coordinator_bytes =
        kFixedMemory + static_cast<uint64_t>(plan.store.aggregator_bytes);
  }
  plan.checkpoint_bytes =
      ((config.model.HasOwnLoop() ? 2 : 4) + residual) * fp32;
  // The disk holds one checkpoint, and the next while it is being written.
  plan.scratch_bytes = 2 * plan.checkpoint_bytes + plan.bytes_up + largest_down;
  // The trainer `transformers` sets its own weights aside while it validates.
  if (config.model.transformers) plan.worker_bytes += fp32;
  if (config.model.HasOwnLoop()) {
    // The model, its gradients and the optimiser are in the user's process.
    plan.host_bytes = plan.worker_bytes -= 4 * fp32;
    AddCosts(config, input, plan);
    return plan;
  }
  const auto on_gpu = [&](bool recompute, Sharding sharding = Sharding::kNone) {
    const TrainingMode mode = {true, config.train.precision == Precision::kBf16,
                               recompute, config.train.optimizer};
    return RankStateBytes(config.model, layout.elements, mode, input.ranks,
                          sharding) +
           ActivationBytes(config.model, config.train.seq_len, mode);
  };
  plan.device_bytes = on_gpu(false);
  plan.device_bytes_recompute = on_gpu(true);
  for (const Sharding sharding : kShardings) {
    if (input.ranks == 1) break;
    if (config.model.transformers && sharding == Sharding::kOptimizer) continue;
    plan.island.push_back({ShardingName(sharding), on_gpu(false, sharding),
                           on_gpu(true, sharding)});
  }
  plan.host_bytes = plan.worker_bytes - TrainingStateBytes(layout.elements, {});
  if (input.ranks > 1) {
    // The ranks always copy what they take, and keep their encoded frames.
    plan.host_bytes += (input.ranks - 1) * kFixedWorkerMemory + largest_up +
                       std::min(in_flight * largest_down, plan.bytes_down);
    if (CopiesOfTake(config.sync) == 0 ||
        (config.sync.overlap == 0 && config.sync.flatten))
      plan.host_bytes += 4 * largest;
  }
  plan.worker_bytes +=
      RankStateBytes(config.model, layout.elements,
                     {.optimizer = config.train.optimizer}, 1, Sharding::kNone);
  plan.worker_bytes -= TrainingStateBytes(layout.elements, {});
  plan.pauses =
      PausePlanOf(config, layout,
                  {input.workers, input.ranks, step,
                   plan.wait_seconds / static_cast<double>(plan.rounds),
                   plan.sync_seconds, plan.kept_overlap});
  AddCosts(config, input, plan);
  return plan;
}

absl::StatusOr<RunConfig> WithPlannedInterval(RunConfig config,
                                              const PlanInput& input) {
  RunConfig::Sync& sync = config.sync;
  if (!sync.interval_auto || LargestOverlap(sync) == 0) return config;
  ASSIGN_OR_RETURN(const RunPlan plan, PlanOf(config, input));
  const Pace pace = {.step = absl::ToDoubleSeconds(input.step),
                     .upload = plan.sync_seconds,
                     .overlap = LargestOverlap(sync)};
  sync.interval =
      std::min(std::max(sync.interval_start, IntervalToHide(pace)),
               LongestAutoInterval(static_cast<double>(plan.inner_steps)));
  for (const char* key : {kOuterMomentumKey, kOuterLrKey}) {
    if (config.derived.contains(key))
      Derive(key, config.join.workers(), config);
  }
  return config;
}

}  // namespace diloco
