#include "common/base/notify_ready.h"

#include <sys/socket.h>
#include <sys/un.h>
#include <unistd.h>

#include <cstddef>
#include <string>
#include <string_view>

#include "common/base/environment.h"

namespace diloco {
namespace {

void NotifySystemd(std::string_view state) {
  std::string path = Env("NOTIFY_SOCKET");
  sockaddr_un address = {};
  if (path.empty() || path.size() >= sizeof(address.sun_path)) return;
  if (path[0] == '@') path[0] = '\0';  // The name is an abstract one.
  address.sun_family = AF_UNIX;
  path.copy(address.sun_path, path.size());
  const int fd = socket(AF_UNIX, SOCK_DGRAM | SOCK_CLOEXEC, 0);
  if (fd < 0) return;
  sendto(fd, state.data(), state.size(), MSG_NOSIGNAL,
         reinterpret_cast<const sockaddr*>(&address),
         offsetof(sockaddr_un, sun_path) + path.size());
  close(fd);
}

}  // namespace

void NotifyReady() { NotifySystemd("READY=1"); }

void NotifyAlive() {
  if (!Env("WATCHDOG_USEC").empty()) NotifySystemd("WATCHDOG=1");
}

}  // namespace diloco
