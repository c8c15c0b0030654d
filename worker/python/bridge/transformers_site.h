// Sets up a site of the trainer `transformers`, which takes the settings, the
// scratch directory and the data of `diloco-worker run`.
#ifndef WORKER_PYTHON_BRIDGE_TRANSFORMERS_SITE_H_
#define WORKER_PYTHON_BRIDGE_TRANSFORMERS_SITE_H_

#include "absl/status/statusor.h"
#include "worker/config.h"
#include "worker/daemon.h"
#include "worker/python/bridge/client_link.h"

namespace diloco {

// Loads the worker file and the flags in Python's first message.
absl::StatusOr<LoadedWorker> LoadTransformersSite(const nlohmann::json& hello);

// Sends Python the settings with which it places its ranks and its model.
absl::Status SendMachineSettings(ClientLink& link, const WorkerConfig& config);

// Sends Python the run's trainer.json. The worker enrols, but does not join.
absl::Status SendArchitecture(ClientLink& link, WorkerConfig config);

// Sends Python an attachment with constants, or no bytes if the run lacks it.
absl::Status SendConstants(ClientLink& link, WorkerConfig config,
                           const std::string& name);

// Trains until the run finishes or the worker leaves.
absl::StatusOr<DaemonEnd> RunTransformersSite(WorkerConfig& config,
                                              AgentOptions options);

}  // namespace diloco

#endif  // WORKER_PYTHON_BRIDGE_TRANSFORMERS_SITE_H_
