#include "worker/python/bridge/farewell.h"

#include <unistd.h>

#include <cstdlib>
#include <thread>
#include <utility>

#include "worker/python/bridge/client_link.h"

namespace diloco {

std::shared_ptr<void> Farewell::Borrow(AgentSession& session) {
  MutexLock lock(&mu_);
  session_ = &session;
  return {&session, [this](void*) {
            MutexLock lock(&mu_);
            session_ = nullptr;
          }};
}

void Farewell::Set(nlohmann::json message) {
  MutexLock lock(&mu_);
  message_ = std::move(message);
}

void Farewell::Send() {
  MutexLock lock(&mu_);
  if (message_.has_value()) {
    ClientLink(socket_).Send(*message_).IgnoreError();
  } else if (session_ != nullptr) {
    // The coordinator may be out of reach.
    std::thread([] {
      sleep(kFarewellSeconds);
      std::_Exit(EXIT_FAILURE);
    }).detach();
    session_->options.port->Leave("a rank of the site has failed")
        .IgnoreError();
  }
}

}  // namespace diloco
