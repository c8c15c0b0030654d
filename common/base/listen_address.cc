#include "common/base/listen_address.h"

#include <netdb.h>
#include <sys/socket.h>
#include <unistd.h>

#include <cerrno>
#include <cstring>
#include <memory>

#include "absl/strings/str_cat.h"
#include "common/base/host_port.h"
#include "common/base/logging.h"

namespace diloco {
namespace {

absl::Status Failure(const std::string& address, int error) {
  const std::string text = absl::StrCat("cannot listen on ", address, ": ");
  switch (error) {
    case EADDRINUSE:
      return absl::UnavailableError(
          absl::StrCat(text, "the port is in use by another process"));
    case EADDRNOTAVAIL:
      return absl::InvalidArgumentError(
          absl::StrCat(text, "the host is not an address of this machine"));
    case EACCES:
      return absl::InvalidArgumentError(
          absl::StrCat(text, "this user may not bind that port"));
    default:
      return absl::UnavailableError(absl::StrCat(text, std::strerror(error)));
  }
}

// What this process cannot do with a socket address: an errno, or 0.
int ListenOnce(const addrinfo& at) {
  const int fd = socket(at.ai_family, SOCK_STREAM | SOCK_CLOEXEC, 0);
  if (fd < 0) return errno;
  // Connections of an earlier process may still be ending.
  const int on = 1;
  setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &on, sizeof(on));
  const int error =
      bind(fd, at.ai_addr, at.ai_addrlen) == 0 && listen(fd, /*backlog=*/1) == 0
          ? 0
          : errno;
  close(fd);
  return error;
}

std::string InNumbers(const addrinfo& at, int port) {
  char host[NI_MAXHOST];
  DILOCO_CHECK(getnameinfo(at.ai_addr, at.ai_addrlen, host, sizeof(host),
                           nullptr, 0, NI_NUMERICHOST) == 0);
  return HostAndPort{host, port}.ToString();
}

}  // namespace

absl::StatusOr<std::string> UsableListenAddress(const std::string& address) {
  const absl::StatusOr<HostAndPort> parsed = HostAndPort::Parse(address);
  if (!parsed.ok()) {
    return absl::InvalidArgumentError(absl::StrCat(
        "cannot listen on \"", address,
        "\": it must be HOST:PORT with a port from 0 to 65535, e.g. "
        "127.0.0.1:7601"));
  }
  // Not ::1, which the name may stand for as well: clients try the other first.
  const std::string host =
      parsed->host == "localhost" ? "127.0.0.1" : parsed->host;
  addrinfo hints = {};
  hints.ai_socktype = SOCK_STREAM;
  hints.ai_flags = AI_PASSIVE;
  addrinfo* found = nullptr;
  const int looked_up = getaddrinfo(
      host.c_str(), absl::StrCat(parsed->port).c_str(), &hints, &found);
  if (looked_up != 0) {
    // Also when no name server answers: the address is one of this machine,
    // which needs none.
    return absl::InvalidArgumentError(absl::StrCat(
        "cannot listen on ", address, ": \"", host,
        "\" is not an address of this machine (", gai_strerror(looked_up),
        "); use an IP address, e.g. 127.0.0.1"));
  }
  const std::unique_ptr<addrinfo, void (*)(addrinfo*)> owner(found,
                                                             &freeaddrinfo);
  // The first of a name's addresses that this machine has.
  int error = EADDRNOTAVAIL;
  for (const addrinfo* at = found; at != nullptr; at = at->ai_next) {
    error = ListenOnce(*at);
    if (error == 0) return InNumbers(*at, parsed->port);
    if (error == EADDRINUSE) break;
  }
  return Failure(address, error);
}

}  // namespace diloco
