// Says the last words of rank 0's bridge. In a site of several ranks, that
// happens on whichever thread ends the site, after the other bridges have
// ended. Those bridges would otherwise take the closing of their sockets for a
// failure.
#ifndef WORKER_PYTHON_BRIDGE_FAREWELL_H_
#define WORKER_PYTHON_BRIDGE_FAREWELL_H_

#include <memory>
#include <optional>

#include "common/base/mutex.h"
#include "nlohmann/json.hpp"
#include "worker/runtime/session.h"

namespace diloco {

// This class is thread-safe, and is never destroyed.
class Farewell {
 public:
  explicit Farewell(int socket) : socket_(socket) {}

  // Lets Send use the session's port for as long as the result lives.
  std::shared_ptr<void> Borrow(AgentSession& session);
  // Sets the message that tells Python how the agent has ended.
  void Set(nlohmann::json message);
  // Sends that message. Without one the site has failed, and the agent may wait
  // for a rank that is gone, so this leaves the run in its place.
  void Send();

 private:
  const int socket_;
  Mutex mu_;
  std::optional<nlohmann::json> message_ ABSL_GUARDED_BY(mu_);
  AgentSession* session_ ABSL_GUARDED_BY(mu_) = nullptr;
};

}  // namespace diloco

#endif  // WORKER_PYTHON_BRIDGE_FAREWELL_H_
