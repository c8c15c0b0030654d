// What a run file means in bytes and times, before anything runs: the
// arithmetic behind `dilococtl plan`. Pure.
#ifndef COORDINATOR_PLAN_RUN_PLAN_H_
#define COORDINATOR_PLAN_RUN_PLAN_H_

#include <cstdint>
#include <optional>
#include <vector>

#include "absl/status/statusor.h"
#include "absl/time/time.h"
#include "coordinator/config/config.h"
#include "coordinator/config/disk_need.h"
#include "coordinator/plan/pause_plan.h"
#include "coordinator/plan/store_plan.h"

namespace diloco {

// What exchanging may cost of the training time.
inline constexpr double kSyncShare = 0.05;
// A store run's workers have this many bytes/s, unless the input says more.
inline constexpr double kAssumedLinkRate = 125e6;

struct PlanInput {
  uint32_t workers = 2;
  absl::Duration step = absl::Seconds(1);  // An inner step of each worker.
  double port_rate = 125e6;  // The coordinator's port, bytes/s, each way.
  double disk_rate = 250e6;  // The coordinator's disk, bytes/s written.
  double cores = 4;          // The coordinator's.
  int ranks = 1;             // Of each worker.
  std::optional<double> link_rate;      // A worker's link, bytes/s, each way.
  std::optional<uint32_t> aggregators;  // As in StorePlanInput.
  absl::Duration round_trip;

  // Returns whether a worker's link is slower than its share of the port.
  bool limited_by_links() const {
    return link_rate.value_or(port_rate) < port_rate / workers;
  }
};

struct FragmentPlan {
  size_t tensors = 0;
  int64_t parameters = 0;
  int64_t elements = 0;     // With padding.
  uint32_t offset = 0;      // Due after steps t with t mod H equal to it;
  uint32_t first_due = 0;   // the first such step.
  uint64_t bytes_up = 0;    // An update, as a file.
  uint64_t bytes_down = 0;  // The change that every worker pulls.
};

struct RunPlan {
  std::vector<FragmentPlan> fragments;
  int64_t parameters = 0;
  uint64_t inner_steps = 0;  // Of each worker, over the run.
  uint64_t rounds = 0;       // Of each fragment.
  // One worker's bytes for one update of every fragment.
  uint64_t bytes_up = 0;
  uint64_t bytes_down = 0;
  double largest_share = 0;  // Of the largest fragment: peak of one sync.
  // Bytes/s of one worker: over an interval, and so that the largest fragment
  // goes up and comes down within the overlap (within one step when there is
  // none, else training waits).
  double mean_up = 0;
  double mean_down = 0;
  double peak_up = 0;
  double peak_down = 0;
  double egress = 0;   // From the coordinator or store over the run, bytes.
  double ingress = 0;  // To it.
  // The time in which all workers first download the model. `egress` includes
  // those bytes.
  double first_download_seconds = 0;
  // Of the run at `prices`, and per 10^9 tokens; 0: no prices. Egress always
  // has a price, if only an assumed one.
  double gpu_cost = 0;
  double egress_cost = 0;
  double cost_per_billion = 0;
  // Bytes that ring all-reduce of fp32 gradients in each inner step would send,
  // as a multiple of what one worker sends here; and of both ways together.
  double ratio_up = 0;
  double ratio_total = 0;
  // All workers' bytes over the links and onto the disk; or a round through the
  // store.
  double sync_seconds = 0;
  double longest_exchange = 0;  // Seconds for one fragment, up and then down.
  double disk_seconds = 0;      // To store their updates and the change.
  double cpu_seconds = 0;       // The coordinator's, in a round.
  double written_bytes = 0;     // To its disk, over the run.
  uint64_t snapshot_interval = 0;
  // Of that, over the run, for which no overlap hides that training waits.
  double wait_seconds = 0;
  double stall_seconds = 0;   // The part of that for snapshots and exports.
  uint32_t kept_overlap = 0;  // The steps that leases would overlap.
  bool limited_by_disk = false;
  bool limited_by_cpu = false;
  bool limited_by_round_trips = false;
  double store_sync_seconds = 0;   // Of `store`, with its round trips.
  uint64_t coordinator_bytes = 0;  // Memory.
  uint64_t worker_bytes = 0;       // Likewise, without activations.
  // A GPU worker, with a micro-batch of one sequence.
  uint64_t device_bytes = 0;
  uint64_t device_bytes_recompute = 0;
  uint64_t host_bytes = 0;  // An island's ranks divide it.
  // A worker copies this much in host memory, if that is free, to write a
  // checkpoint in the background.
  uint64_t checkpoint_bytes = 0;
  // The same on each rank of an island, for every `island.shard`.
  struct Rank {
    const char* shard;
    uint64_t device_bytes, device_bytes_recompute;
  };
  std::vector<Rank> island;
  std::optional<PausePlan> pauses;  // PlanPythonSite sets a Python run's.
  DiskNeed disk;                    // The coordinator's.
  uint64_t scratch_bytes = 0;       // A worker's disk.
  // For a local run, this is what a store would give.
  StorePlan store;
  bool suggest_store = false;  // The coordinator's port limits a local run.
};
absl::StatusOr<RunPlan> PlanOf(const RunConfig& config, const PlanInput& input);
// Returns the settings at which `sync.interval: auto` would settle.
absl::StatusOr<RunConfig> WithPlannedInterval(RunConfig config,
                                              const PlanInput& input);

}  // namespace diloco

#endif  // COORDINATOR_PLAN_RUN_PLAN_H_
