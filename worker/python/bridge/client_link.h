// Wraps the bridge's end of the socket and the shared memory that the Python
// process has passed to it. README.md lists the messages.
#ifndef WORKER_PYTHON_BRIDGE_CLIENT_LINK_H_
#define WORKER_PYTHON_BRIDGE_CLIENT_LINK_H_

#include <cmath>
#include <functional>
#include <string>

#include "absl/status/statusor.h"
#include "absl/strings/string_view.h"
#include "absl/types/span.h"
#include "nlohmann/json.hpp"

namespace diloco {

// Only one thread may use this class. Both descriptors stay open until the
// process ends. Every failure is INTERNAL, which the agent does not retry.
class ClientLink {
 public:
  explicit ClientLink(int socket) : socket_(socket) {}

  absl::Status MapWindow(int memory);
  absl::Span<float> window() const { return window_; }

  // `bytes` follow the message's line, which must state their number.
  absl::Status Send(const nlohmann::json& message,
                    absl::string_view bytes = "") const;
  absl::StatusOr<nlohmann::json> Receive();

 private:
  const int socket_;
  absl::Span<float> window_;
  std::string received_;
};

// JSON has no NaN, so Python sends null instead.
inline double NumberOrNan(const nlohmann::json& value) {
  return value.is_null() ? std::nan("") : value.get<double>();
}

// A bridge that has failed takes at most this long to tell the coordinator, so
// that no round waits for the lease to expire.
inline constexpr int kFarewellSeconds = 2;

// Starts a thread that drains the worker when standard input becomes readable,
// and ends this process when the Python process closes the socket or dies.
// That thread calls `on_gone` first.
void WatchClient(int socket, std::function<void()> on_gone);

}  // namespace diloco

#endif  // WORKER_PYTHON_BRIDGE_CLIENT_LINK_H_
