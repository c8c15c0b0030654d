// Defines an agent's settings and its environment.
#ifndef WORKER_RUNTIME_AGENT_OPTIONS_H_
#define WORKER_RUNTIME_AGENT_OPTIONS_H_

#include <functional>
#include <memory>
#include <string>

#include "common/base/clock.h"
#include "common/base/random_source.h"
#include "common/base/threads.h"
#include "common/metrics/metrics.h"
#include "worker/core/session_machine.h"
#include "worker/runtime/batch_source.h"
#include "worker/sync/trainer.h"
#include "worker/transport/coordinator_port.h"
#include "worker/update/shares.h"

namespace diloco {

struct AgentSession;

struct AgentOptions {
  std::string worker;
  // The only run and lineage to join; empty: whatever the coordinator serves.
  std::string run;
  std::string lineage;
  std::string scratch;
  // The lock on `scratch`; null: the agent takes it itself.
  std::shared_ptr<FileLock> scratch_lock;
  bool take_over = false;
  // The TensorListJson of the worker's own model; empty for the run's model.
  std::string tensors;
  // kTransformersTrainer if that trainer has built those tensors, or empty.
  std::string trainer;
  // Identifies the rows of a Python loop, or is empty. The run refuses a second
  // worker with the same digest.
  std::string data_digest = {};
  absl::Duration checkpoint_every = absl::Minutes(5);
  bool checkpoint_with_update = false;
  // Whether a finished run drops the local steps that no round has taken.
  bool end_on_global_model = false;
  // How long to retry joining while nobody answers, the run is full, or another
  // live process holds the name.
  absl::Duration connect_timeout = absl::Minutes(2);
  // How long the coordinator may be unreachable after the join.
  absl::Duration give_up_after = absl::InfiniteDuration();
  // How long the agent stays in a paused or waiting run without work.
  absl::Duration idle_timeout = absl::InfiniteDuration();
  // How long a worker may take to leave.
  absl::Duration drain_timeout = absl::Seconds(30);
  absl::Duration log_every = absl::Seconds(10);

  std::string gpu_trouble;  // Why a GPU is unused, for the heartbeats.
  uint32_t ranks = 0;       // An island's ranks; 0: one process.
  ShareHolders* share_holders = nullptr;  // Not owned; only in an island.

  // Returns whether a user's Python loop owns the data and the optimiser.
  bool HasOwnLoop() const { return !tensors.empty() && trainer.empty(); }

  // The remaining fields are the agent's environment.
  FileSystem* fs = FileSystem::Posix();
  Clock* clock = Clock::Real();
  Threads* threads = Threads::Real();
  RandomSource random_bytes = RandomBytes;
  CoordinatorPort* port = nullptr;     // Not owned; required.
  MetricsRegistry* metrics = nullptr;  // Not owned; required.
  std::function<absl::StatusOr<std::unique_ptr<Trainer>>(const RunSettings&,
                                                         const Layout&)>
      make_trainer;
  std::function<absl::StatusOr<std::unique_ptr<BatchSource>>()> open_data;
  // Polled between steps; true makes the agent write a checkpoint.
  std::function<bool()> checkpoint_requested = [] { return false; };
  // Polled between steps; true makes the agent submit its steps and end, within
  // `drain_timeout` unless a step or a write takes longer.
  std::function<bool()> stop_requested = [] { return false; };
  // An optional callback for each view, and for the failure that ends the link.
  // It is called even while the training thread hangs.
  std::function<void(const absl::StatusOr<RunView>&)> on_news;
  // Whether the trainer can take another step, even if only to finish a drain.
  std::function<bool()> may_step = [] { return true; };
  // An optional hook before each step, and once more when the run has finished.
  // `position` is the number of tokens that this worker has drawn.
  std::function<absl::Status(AgentSession&, uint64_t position, bool finished)>
      between_steps;
  // Only the simulator sets `direct`. It may change the worker's view at
  // `position` tokens into its data, and says whether the worker takes a step
  // there now.
  enum class Direction { kAsItSees, kStep, kNoStep };
  std::function<Direction(uint64_t position, const LocalState& local,
                          RunView* view)>
      direct = [](uint64_t, const LocalState&, RunView*) {
        return Direction::kAsItSees;
      };
  // Optional hooks through which a simulation measures a codec's loss.
  std::function<absl::Status(const RunSettings&, Anchors&, uint32_t fragment)>
      before_take;
  std::function<void(uint32_t fragment, absl::Span<const float>)>
      residual_returned;
  // A test hook, called after each catch-up with the version reached.
  std::function<void(uint64_t version, Trainer&)> after_apply;
};

}  // namespace diloco

#endif  // WORKER_RUNTIME_AGENT_OPTIONS_H_
