#include "worker/island/socket.h"

#include <netdb.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <sys/ioctl.h>
#include <sys/socket.h>
#include <unistd.h>

#include <cerrno>
#include <cstring>
#include <memory>

#include "absl/strings/str_cat.h"
#include "absl/strings/strip.h"
#include "common/base/status_macros.h"

namespace diloco {
namespace {

absl::Status SocketError() {
  return absl::UnavailableError(std::strerror(errno));
}

// The first of a host's addresses for which use(socket, address) succeeds.
template <typename Use>
absl::StatusOr<Socket> FirstUsable(const std::string& host, int port,
                                   const Use& use) {
  addrinfo hints = {}, *found = nullptr;
  hints.ai_socktype = SOCK_STREAM;
  const int failed =
      getaddrinfo(host.c_str(), std::to_string(port).c_str(), &hints, &found);
  if (failed != 0) return absl::UnavailableError(gai_strerror(failed));
  const std::unique_ptr<addrinfo, decltype(&freeaddrinfo)> owner(found,
                                                                 freeaddrinfo);
  absl::Status last;
  for (; found != nullptr; found = found->ai_next) {
    Socket opened(socket(found->ai_family, SOCK_STREAM | SOCK_CLOEXEC, 0));
    if (use(opened, *found)) return opened;
    last = SocketError();
  }
  return last;
}

}  // namespace

Socket::~Socket() {
  if (fd_ >= 0) close(fd_);
}

void Socket::SetOption(int level, int name, int value) const {
  setsockopt(fd_, level, name, &value, sizeof(value));
}

void Socket::SetTimeout(int name, absl::Duration timeout) const {
  const timeval value = absl::ToTimeval(timeout);
  setsockopt(fd_, SOL_SOCKET, name, &value, sizeof(value));
}

absl::StatusOr<Socket> Socket::Bind(const std::string& host, int port) {
  const auto use = [](const Socket& socket, const addrinfo& address) {
    socket.SetOption(SOL_SOCKET, SO_REUSEADDR, 1);
    socket.SetOption(IPPROTO_IPV6, IPV6_V6ONLY, 0);
    socket.SetOption(IPPROTO_TCP, TCP_NODELAY, 1);  // Connections inherit it.
    return bind(socket.fd_, address.ai_addr, address.ai_addrlen) == 0 &&
           listen(socket.fd_, SOMAXCONN) == 0;
  };
  return FirstUsable(host, port, use);
}

absl::StatusOr<Socket> Socket::ListenAt(const std::string& host) {
  absl::StatusOr<Socket> bound = Bind(host, 0);
  if (bound.ok()) return bound;
  return WithContext(bound.status(), absl::StrCat("cannot listen on ", host));
}

absl::StatusOr<Socket> Socket::Listen(bool loopback, int port) {
  absl::StatusOr<Socket> bound = Bind(loopback ? "127.0.0.1" : "::", port);
  if (!bound.ok() && !loopback) bound = Bind("0.0.0.0", port);
  if (bound.ok()) return bound;
  return absl::UnavailableError(absl::StrCat("cannot listen on port ", port,
                                             ": ", bound.status().message(),
                                             "; set another MASTER_PORT"));
}

absl::StatusOr<Socket> Socket::ListenFor(const std::string& host, int port) {
  int addresses = 0;
  FirstUsable(host, port, [&](const Socket&, const addrinfo&) {
    ++addresses;
    return false;
  }).IgnoreError();
  if (addresses == 1) {
    absl::StatusOr<Socket> bound = Bind(host, port);
    // Debian resolves a machine's own name to 127.0.1.1.
    if (bound.ok() && (!bound->LocalAddress().loopback() ||
                       bound->LocalAddress().host == host))
      return bound;
  }
  return Listen(/*loopback=*/false, port);
}

absl::StatusOr<Socket> Socket::Connect(const std::string& host, int port) {
  return FirstUsable(
      host, port, [](const Socket& socket, const addrinfo& address) {
        socket.SetOption(IPPROTO_TCP, TCP_NODELAY, 1);
        socket.SetTimeout(SO_SNDTIMEO, absl::Seconds(2));
        const bool connected =
            connect(socket.fd_, address.ai_addr, address.ai_addrlen) == 0;
        if (!connected && errno == EINPROGRESS) errno = ETIMEDOUT;
        socket.SetTimeout(SO_SNDTIMEO, absl::ZeroDuration());
        return connected;
      });
}

absl::StatusOr<Socket> Socket::Accept(absl::Duration timeout) const {
  SetTimeout(SO_RCVTIMEO, timeout);
  const int fd = accept4(fd_, nullptr, nullptr, SOCK_CLOEXEC);
  if (fd < 0) return SocketError();
  return Socket(fd);
}

void Socket::Send(absl::string_view frame) const {
  const auto size = static_cast<uint32_t>(frame.size());
  const auto send_all = [this](absl::string_view bytes, int flags) {
    while (!bytes.empty()) {
      const ssize_t sent =
          send(fd_, bytes.data(), bytes.size(), MSG_NOSIGNAL | flags);
      if (sent < 0 && errno != EINTR) return;
      if (sent > 0) bytes.remove_prefix(sent);
    }
  };
  send_all({reinterpret_cast<const char*>(&size), sizeof(size)},
           frame.empty() ? 0 : MSG_MORE);
  send_all(frame, 0);
}

// Resuming a suspended job interrupts the wait, which then starts again.
absl::Status Socket::Fill(char* out, size_t size) const {
  for (size_t done = 0; done < size;) {
    const ssize_t got = recv(fd_, out + done, size - done, 0);
    if (got == 0) return absl::UnavailableError("connection closed");
    if (got < 0 && errno == EAGAIN)
      return absl::DeadlineExceededError("no answer");
    if (got < 0 && errno != EINTR) return SocketError();
    if (got > 0) done += got;
  }
  return absl::OkStatus();
}

absl::StatusOr<std::string> Socket::Receive(absl::Duration silence,
                                            uint32_t limit) const {
  SetTimeout(SO_RCVTIMEO, silence);
  uint32_t size = 0;
  RETURN_IF_ERROR(Fill(reinterpret_cast<char*>(&size), sizeof(size)));
  if (size > limit) return absl::InvalidArgumentError("the frame is too long");
  std::string frame(size, '\0');
  RETURN_IF_ERROR(Fill(frame.data(), size));
  return frame;
}

bool Socket::HasFrameOf(size_t size) const {
  int arrived = 0;
  return ioctl(fd_, FIONREAD, &arrived) == 0 &&
         std::cmp_greater_equal(arrived, sizeof(uint32_t) + size);
}

Socket::Address Socket::LocalAddress() const {
  sockaddr_storage storage = {};
  socklen_t size = sizeof(storage);
  auto* address = reinterpret_cast<sockaddr*>(&storage);
  char host[NI_MAXHOST] = "", port[NI_MAXSERV] = "0";
  getsockname(fd_, address, &size);
  getnameinfo(address, size, host, sizeof(host), port, sizeof(port),
              NI_NUMERICHOST | NI_NUMERICSERV);
  return {std::string(absl::StripPrefix(host, "::ffff:")), std::stoi(port)};
}

}  // namespace diloco
