// Notifies the Python loop of each new version of the global model, and puts
// that version into the loop's model for as long as its hooks run.
#ifndef WORKER_PYTHON_BRIDGE_GLOBAL_MODEL_H_
#define WORKER_PYTHON_BRIDGE_GLOBAL_MODEL_H_

#include <cstdint>
#include <optional>
#include <string>

#include "absl/status/status.h"
#include "worker/python/bridge/site.h"
#include "worker/runtime/session.h"

namespace diloco {

class GlobalModel {
 public:
  // Both arguments must outlive this object.
  GlobalModel(PythonClient& client, Site& site)
      : client_(client), site_(site) {}

  // Announces the global model's version if it is new or the run has finished.
  // Serves as the agent's AgentOptions::between_steps.
  absl::Status Announce(AgentSession& session, uint64_t position,
                        bool finished);

 private:
  // Returns the fields of the Python package's class Site.
  nlohmann::json DescribeSite(const AgentSession& session);
  // Loads the global model into the loop's model, waits for the hooks to run,
  // and then restores the local weights.
  absl::Status Show(AgentSession& session);

  PythonClient& client_;
  Site& site_;
  std::optional<uint64_t> version_;  // The last one that was announced.
  std::string lineage_;
  std::optional<uint64_t> length_;  // The schedule's, in this worker's steps.
  uint64_t run_step_ = 0;           // The step at which the last round began.
};

}  // namespace diloco

#endif  // WORKER_PYTHON_BRIDGE_GLOBAL_MODEL_H_
