// Tells the Python loop of each new version of the global model, and puts that
// version into the loop's model for as long as its hooks run.
#ifndef WORKER_PYTHON_BRIDGE_GLOBAL_MODEL_H_
#define WORKER_PYTHON_BRIDGE_GLOBAL_MODEL_H_

#include <cstdint>
#include <optional>
#include <string>

#include "absl/status/status.h"
#include "worker/python/bridge/python_replica.h"
#include "worker/runtime/session.h"

namespace diloco {

class GlobalModel {
 public:
  // `client` outlives this object.
  explicit GlobalModel(PythonClient& client) : client_(client) {}

  // Serves as AgentOptions::between_steps.
  absl::Status Announce(AgentSession& session, uint64_t position,
                        bool finished);

 private:
  // Leaves the local weights as it found them.
  absl::Status Show(AgentSession& session);

  PythonClient& client_;
  std::optional<uint64_t> version_;  // The last one that was announced.
  std::string lineage_;
};

}  // namespace diloco

#endif  // WORKER_PYTHON_BRIDGE_GLOBAL_MODEL_H_
