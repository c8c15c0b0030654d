#include "worker/python/bridge/client_link.h"

#include <poll.h>
#include <sys/mman.h>
#include <sys/socket.h>
#include <unistd.h>

#include <cerrno>
#include <cstdlib>
#include <cstring>
#include <thread>
#include <utility>

#include "absl/strings/str_cat.h"
#include "common/base/shutdown.h"
#include "worker/sync/device_watch.h"

namespace diloco {
namespace {

constexpr int kParentPollMs = 200;
constexpr char kPythonCall[] = "Python process";

absl::Status ClientGone() {
  return absl::InternalError("the Python loop was interrupted or has failed");
}

}  // namespace

absl::Status ClientLink::MapWindow(int memory) {
  const off_t bytes = lseek(memory, 0, SEEK_END);
  void* const data =
      mmap(nullptr, bytes, PROT_READ | PROT_WRITE, MAP_SHARED, memory, 0);
  if (data == MAP_FAILED) {
    return absl::InternalError(
        absl::StrCat("cannot map the shared memory: ", std::strerror(errno)));
  }
  window_ = {static_cast<float*>(data), bytes / sizeof(float)};
  return absl::OkStatus();
}

absl::Status ClientLink::Send(const nlohmann::json& message,
                              absl::string_view bytes) const {
  const DeviceWatch::Call watched(kPythonCall);
  const std::string line =
      message.dump(-1, ' ', false, nlohmann::json::error_handler_t::replace) +
      '\n';
  for (absl::string_view left : {absl::string_view(line), bytes}) {
    while (!left.empty()) {
      const ssize_t sent =
          send(socket_, left.data(), left.size(), MSG_NOSIGNAL);
      if (sent < 0 && errno == EINTR) continue;
      if (sent < 0) return ClientGone();
      left.remove_prefix(sent);
    }
  }
  return absl::OkStatus();
}

absl::StatusOr<nlohmann::json> ClientLink::Receive() {
  const DeviceWatch::Call watched(kPythonCall);
  while (received_.find('\n') == std::string::npos) {
    char buffer[1 << 16];
    const ssize_t count = recv(socket_, buffer, sizeof(buffer), 0);
    if (count < 0 && errno == EINTR) continue;
    if (count <= 0) return ClientGone();
    received_.append(buffer, count);
  }
  const size_t end = received_.find('\n');
  auto message =
      nlohmann::json::parse(received_.substr(0, end), nullptr, false);
  received_.erase(0, end + 1);
  if (!message.is_object()) {
    return absl::InternalError("malformed message from the Python process");
  }
  return absl::StatusOr<nlohmann::json>(absl::in_place, std::move(message));
}

void WatchClient(int socket, std::function<void()> on_gone) {
  std::thread([socket, on_gone = std::move(on_gone), parent = getppid()] {
    pollfd watched[] = {{socket, POLLRDHUP, 0}, {STDIN_FILENO, POLLIN, 0}};
    // Forked data loaders may keep the socket of a dead parent open.
    while (watched[0].revents == 0 && getppid() == parent) {
      if (watched[1].revents != 0) {
        RequestShutdown();
        watched[1].fd = -1;
      }
      poll(watched, std::size(watched), kParentPollMs);
    }
    shutdown(socket, SHUT_RDWR);
    on_gone();
    RequestShutdown();
    sleep(kFarewellSeconds);
    std::_Exit(EXIT_FAILURE);
  }).detach();
}

}  // namespace diloco
