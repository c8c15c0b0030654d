// Provides what every worker process needs, whichever trainer it runs: signals,
// identity, metrics and the connection. `diloco-worker run` and diloco-bridge
// use it.
#ifndef WORKER_DAEMON_H_
#define WORKER_DAEMON_H_

#include <string>

#include "absl/status/statusor.h"
#include "absl/types/span.h"
#include "worker/config.h"
#include "worker/runtime/agent_options.h"

namespace diloco {

// Describes a key of the worker file that a flag or a DILOCO_ variable can set.
struct KeyFlag {
  const char* name;
  bool is_path;
  const char* help;
  std::string value = "";
  // The key, if it differs from the flag's name.
  const char* key = nullptr;
};

WorkerOverrides OverridesOf(absl::Span<const KeyFlag> flags);

// Chooses another scratch directory if the default one may hold the only key to
// an earlier run.
void AvoidScratchOfOtherRun(WorkerConfig& config);

// Makes SIGTERM and SIGINT drain the worker, and SIGUSR1 write a checkpoint.
// Call it before any thread starts.
void HandleWorkerSignals();

// Starts a thread that exits the process `drain_timeout` after a shutdown is
// requested.
void EndWhenDrainIsOver(const WorkerConfig& config,
                        std::function<void(int)> exit = std::_Exit);

// Returns the exit code of a worker that ends with `status`.
int ExitCodeOfWorker(const absl::Status& status);

enum class DaemonEnd { kRunFinished, kLeft, kLeftIdle };

// Trains until the run finishes or the worker leaves. `options` supplies the
// trainer and the data, and `config` supplies the rest. The name and the
// coordinator's address in `config` are filled in first.
// `*connected` is set before the agent opens its data.
absl::StatusOr<DaemonEnd> RunDaemon(WorkerConfig& config, AgentOptions options,
                                    CoordinatorPort** connected = nullptr);

// Enrols if necessary, and reads a named file of the run without joining.
// Returns "" if the run or the coordinator's release has no such file.
absl::StatusOr<std::string> FetchRunFile(WorkerConfig& config,
                                         const std::string& name);

}  // namespace diloco

#endif  // WORKER_DAEMON_H_
