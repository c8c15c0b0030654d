// Lets a bridge and its Python process supervise each other. The bridge sends
// a pulse five times a second, and diloco/_base/pulse.py answers with what the
// training thread is doing. Each bridge judges only its own rank, and the
// island's links carry the verdict to the others. The bridge also kills its
// Python process if that stands still once the worker is to leave.
#ifndef WORKER_PYTHON_BRIDGE_RANK_WATCH_H_
#define WORKER_PYTHON_BRIDGE_RANK_WATCH_H_

#include <unistd.h>

#include <atomic>
#include <cstdint>
#include <functional>
#include <string>

#include "absl/status/status.h"
#include "absl/time/time.h"

namespace diloco {

// This class is thread-safe, and is never destroyed.
class RankWatch {
 public:
  struct Options {
    // The longest time that a rank may be frozen.
    absl::Duration timeout;
    // The longest time that a rank may keep another waiting.
    absl::Duration group_timeout;
    // The timeout of DeviceWatch, outside hooks and saves.
    absl::Duration device_timeout;
    std::function<bool()> any_rank_waits;
    std::function<void(const absl::Status&)> fail;
  };

  explicit RankWatch(int socket) : socket_(socket) {}

  // Starts the thread that sends the pulses and calls the options' functions.
  void Start(Options options);
  // Returns whether the rank waits for other ranks or for its bridge.
  bool rank_waits() const { return rank_waits_; }
  // Returns why the rank has hung up: UNAVAILABLE if it has died, and ABORTED
  // if its script has raised, which a restart would repeat.
  absl::Status WhyGone() const;

 private:
  absl::Status Tick(const Options& options);
  // Returns whether the process has used any CPU time since the last call.
  bool HasRun();
  // Returns whether it has read or written a megabyte since the last such
  // answer, as it does within one long save or upload.
  bool HasMovedData();
  void KillRank() const;

  const int socket_;
  const pid_t parent_ = getppid();
  std::atomic<bool> rank_waits_ = false;
  std::atomic<bool> is_excused_ = false;
  // Only the thread uses the rest. The last three count ticks, so that a pause
  // of the whole machine does not count.
  std::string counters_;  // The process's, with its CPU time.
  uint64_t moved_bytes_ = 0;
  absl::Duration silent_;
  absl::Duration frozen_;
  absl::Duration awaited_;
};

}  // namespace diloco

#endif  // WORKER_PYTHON_BRIDGE_RANK_WATCH_H_
