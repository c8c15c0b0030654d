// An agent's settings and its environment.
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
  std::string run;  // Pinned run and lineage; empty: whatever is served.
  std::string lineage;
  std::string scratch;
  bool take_over = false;
  // TensorListJson of a model that the worker brings; empty: it builds the
  // run's.
  std::string tensors;
  absl::Duration checkpoint_every = absl::Minutes(5);
  bool checkpoint_with_update = false;
  // When the run finishes, drop the local steps that no round has taken.
  bool end_on_global_model = false;
  // How long joining may find nobody, no room, or the name held by another live
  // process, before the agent gives up.
  absl::Duration connect_timeout = absl::Minutes(2);
  // How long the coordinator may stay away after that.
  absl::Duration give_up_after = absl::InfiniteDuration();
  // How long a worker that is to leave may take.
  absl::Duration drain_timeout = absl::Seconds(30);
  absl::Duration log_every = absl::Seconds(10);

  // Of an island.
  uint32_t ranks = 0;
  ShareHolders* share_holders = nullptr;  // Not owned.

  // Environment.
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
  // Polled between steps; true writes a checkpoint now.
  std::function<bool()> checkpoint_requested = [] { return false; };
  // Polled between steps; once true, the agent hands in what is done and ends,
  // within `drain_timeout` unless a step or a write takes longer.
  std::function<bool()> stop_requested = [] { return false; };
  // False once the trainer can make no more steps, not even to finish a window.
  std::function<bool()> may_step = [] { return true; };
  // If set, this is called before each step, and once more when the run has
  // finished. `position` is the number of tokens that this worker has drawn.
  std::function<absl::Status(AgentSession&, uint64_t position, bool finished)>
      between_steps;
  // Simulation only: changes what this worker sees `position` tokens into its
  // data, and says whether it makes a step there now.
  enum class Direction { kAsItSees, kStep, kNoStep };
  std::function<Direction(uint64_t position, const LocalState& local,
                          RunView* view)>
      direct = [](uint64_t, const LocalState&, RunView*) {
        return Direction::kAsItSees;
      };
  // Test hook: called with each version right after it was applied.
  std::function<void(uint64_t version, Trainer&)> after_apply;
};

}  // namespace diloco

#endif  // WORKER_RUNTIME_AGENT_OPTIONS_H_
