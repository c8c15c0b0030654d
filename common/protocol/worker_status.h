// What a heartbeat says about a worker, as both daemons hold it. A new number
// goes here, into control.proto, and into the list in
// common/rpc/heartbeat_codec.cc.
#ifndef COMMON_PROTOCOL_WORKER_STATUS_H_
#define COMMON_PROTOCOL_WORKER_STATUS_H_

#include <cstdint>
#include <map>
#include <optional>
#include <string>

#include "common/io/digest.h"

namespace diloco {

struct WorkerStatus {
  std::string state;  // training, uploading, waiting, ...

  // Fragment 0: the round that is being trained, and the version held.
  uint64_t round = 0;
  uint32_t window_step = 0;
  uint32_t unsent_steps = 0;  // Including steps carried from earlier rounds.
  uint64_t unsent_tokens = 0;
  uint64_t version = 0;
  std::optional<Digest> digest;  // Computed from the worker's memory.

  // The last step. A device figure of 0 is unknown.
  double loss = 0;
  double grad_norm = 0;
  double lr = 0;
  double step_seconds = 0;  // The mean of the sync interval.
  double mfu = 0;
  uint64_t device_memory_bytes = 0;  // The peak so far.
  uint64_t device_memory_total_bytes = 0;
  uint32_t ranks = 0;  // Of an island; 0 for a single process.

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

  uint64_t data_wanted = 0;  // How far it may soon be in its data, in tokens.

  // The newest value of each metric that a Python loop has logged by name.
  std::map<std::string, double> metrics = {};
};

}  // namespace diloco

#endif  // COMMON_PROTOCOL_WORKER_STATUS_H_
