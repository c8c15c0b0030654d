// A ProgressReport is a worker's heartbeat, as both daemons hold it. Nothing in
// it is durable. A new member also goes into control.proto and into the list in
// common/wire/control_fields.h.
#ifndef COMMON_PROTOCOL_PROGRESS_REPORT_H_
#define COMMON_PROTOCOL_PROGRESS_REPORT_H_

#include <cstdint>
#include <map>
#include <optional>
#include <string>
#include <vector>

#include "common/data/data_range.h"
#include "common/io/digest.h"
#include "common/protocol/offer.h"

namespace diloco {

// Describes the work that a worker holds of one fragment.
struct WindowReport {
  uint64_t round = 0;         // The round of the current lease.
  uint32_t leased_steps = 0;  // Steps completed under the lease.
  uint32_t steps = 0;         // Unsubmitted steps, carried or new.
  uint64_t tokens = 0;        // Tokens in the unsubmitted steps.
  uint64_t version = 0;       // The version of the worker's copy.
  std::optional<Digest> digest;
  uint32_t fragment = 0;
};

// A worker that starts cold reports the loss of the version that it holds.
struct ProbeReport {
  uint64_t version = 0;
  uint64_t first_window = 0;
  uint64_t windows = 0;
  double loss_sum = 0;
  uint64_t tokens = 0;  // Tokens evaluated; 0 if there was no slice.
};

// A mixture of experts reports these figures of StepResult among its metrics.
inline constexpr char kExpertLoadMetric[] = "expert_load";
inline constexpr char kCollapsedLayersMetric[] = "collapsed_layers";

struct ProgressReport {
  std::string state;  // training, uploading, waiting, ...

  // Fragment 0: the round that is being trained, and the version held.
  uint64_t round = 0;
  uint32_t window_step = 0;
  uint32_t unsent_steps = 0;  // Including steps carried from earlier rounds.
  uint64_t unsent_tokens = 0;
  uint64_t version = 0;
  std::optional<Digest> digest;      // Computed from the worker's memory.
  std::vector<WindowReport> others;  // The reports of fragments 1 and up.

  // The last step. A device figure of 0 is unknown.
  double loss = 0;
  double grad_norm = 0;
  double lr = 0;
  double step_seconds = 0;  // The mean of the sync interval.
  double mfu = 0;
  uint64_t device_memory_bytes = 0;  // The peak so far.
  uint64_t device_memory_total_bytes = 0;
  uint32_t ranks = 0;  // An island's ranks; 0 for a single process.

  // The last synchronisation.
  double encode_seconds = 0;
  double download_seconds = 0;  // Only the part for which training stood still.
  double apply_seconds = 0;

  // Totals over all of the worker's processes.
  uint64_t inner_steps = 0;
  uint64_t tokens = 0;
  uint64_t skipped_steps = 0;
  double train_seconds = 0;
  double transfer_seconds = 0;
  double wait_seconds = 0;
  // The agent sets those of earlier processes, and the client adds its own.
  uint64_t bytes_sent = 0;
  uint64_t bytes_received = 0;

  uint64_t data_wanted = 0;  // How far it may soon be in its data, in tokens.

  // The newest value of each metric that a Python loop has logged by name.
  std::map<std::string, double> metrics = {};

  // The worker repeats it until it is answered. FAILED_PRECONDITION refuses it.
  std::optional<ProbeReport> probe;

  // In a store run, the client counts these since the last heartbeat, and says
  // why its transfers keep failing.
  uint64_t store_bytes_received = 0;
  uint64_t store_errors = 0;
  std::string store_trouble;

  std::string peer;  // The coordinator notes the address that it came from.

  // A Python loop says here why its data repeats, if it does.
  std::string data_repeats = "";

  // Why a GPU is unused, and why the last checkpoint was not written.
  std::string gpu_trouble = "";
  std::string checkpoint_trouble = "";

  std::optional<Offer> offer = {};

  // The time from the last step of a round until its whole result had arrived.
  // With round 0, it is an estimate from the model's first download.
  uint64_t sync_round = 0;
  double sync_seconds = 0;
  // The time of this process's steps that were overwritten, dropped or refused.
  double discarded_seconds = 0;

  std::optional<TextReport> text = {};

  // Returns the value of a name in `metrics`, or 0 if it is absent.
  double Metric(const std::string& name) const {
    const auto found = metrics.find(name);
    return found == metrics.end() ? 0 : found->second;
  }
};

}  // namespace diloco

#endif  // COMMON_PROTOCOL_PROGRESS_REPORT_H_
