#include "common/rpc/cut_connections.h"

#include <arpa/inet.h>
#include <fcntl.h>
#include <netinet/in.h>
#include <sys/socket.h>
#include <unistd.h>

#include <cstdlib>
#include <filesystem>
#include <string>
#include <system_error>

#include "common/base/bbr.h"

namespace diloco {
namespace {

// -1: not a TCP socket.
int OwnPort(int fd) {
  sockaddr_storage address = {};
  socklen_t size = sizeof(address);
  if (getsockname(fd, reinterpret_cast<sockaddr*>(&address), &size) != 0) {
    return -1;
  }
  if (address.ss_family == AF_INET) {
    return ntohs(reinterpret_cast<const sockaddr_in*>(&address)->sin_port);
  }
  if (address.ss_family == AF_INET6) {
    return ntohs(reinterpret_cast<const sockaddr_in6*>(&address)->sin6_port);
  }
  return -1;
}

template <typename Visit>
void ForEachConnection(int port, Visit visit) {
  ForEachDescriptor([&](int fd) {
    if (OwnPort(fd) != port) return;
    if (const auto peer = PeerOfSocket(fd)) visit(fd, *peer);
  });
}

// Choosing another algorithm in between resets BBR, but not TCP's window.
void RestartBbrIfIdle(int fd) {
  constexpr uint32_t kIdleMs = 300;
  constexpr uint32_t kShortLinkUs = 10'000;
  // A route may impose BBR on a process that could not choose it again.
  static const bool allowed = [] {
    const int probe = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
    const bool chosen = AskForBbr(probe);
    close(probe);
    return chosen;
  }();
  tcp_info info = {};
  socklen_t size = sizeof(info);
  if (!allowed || getsockopt(fd, IPPROTO_TCP, TCP_INFO, &info, &size) != 0 ||
      info.tcpi_last_data_sent < kIdleMs || info.tcpi_unacked > 0 ||
      info.tcpi_rtt < kShortLinkUs)
    return;
  char name[16] = {};
  size = sizeof(name) - 1;
  getsockopt(fd, IPPROTO_TCP, TCP_CONGESTION, name, &size);
  if (std::string(name) != "bbr") return;
  setsockopt(fd, IPPROTO_TCP, TCP_CONGESTION, "reno", sizeof("reno"));
  AskForBbr(fd);
}

}  // namespace

void ForEachDescriptor(absl::FunctionRef<void(int)> visit) {
  std::error_code error;
  std::filesystem::directory_iterator entry("/proc/self/fd", error);
  for (; !error && entry != std::filesystem::directory_iterator();
       entry.increment(error)) {
    visit(std::atoi(entry->path().filename().c_str()));
  }
}

void CutConnections(int port) {
  ForEachConnection(port,
                    [](int fd, const TcpPeer&) { shutdown(fd, SHUT_RDWR); });
}

void CutConnections(int port, const std::set<TcpPeer>& peers) {
  if (peers.empty()) return;
  ForEachConnection(port, [&](int fd, const TcpPeer& peer) {
    if (!peers.contains(peer)) return;
    // gRPC may give the number to another connection at any moment.
    const int held = fcntl(fd, F_DUPFD_CLOEXEC, 0);
    if (held < 0) return;
    if (PeerOfSocket(held) == peer) shutdown(held, SHUT_RDWR);
    close(held);
  });
}

void AskForBbrAt(int port) {
  ForEachDescriptor([port](int fd) {
    if (OwnPort(fd) == port) AskForBbr(fd);
  });
}

void AskForBbrTo(const TcpPeer& peer) {
  ForEachDescriptor([&peer](int fd) {
    if (PeerOfSocket(fd) == peer) AskForBbr(fd);
  });
}

bool IdleBbr::IsDue() {
  const Instant now = Clock::Real()->Now();
  MutexLock lock(&mu_);
  if (now < next_) return false;
  next_ = now + absl::Milliseconds(500);
  return true;
}

void IdleBbr::RestartAt(int port) {
  if (IsDue())
    ForEachConnection(port,
                      [](int fd, const TcpPeer&) { RestartBbrIfIdle(fd); });
}

void IdleBbr::RestartTo(const TcpPeer& peer) {
  if (!IsDue()) return;
  ForEachDescriptor([&peer](int fd) {
    if (PeerOfSocket(fd) == peer) RestartBbrIfIdle(fd);
  });
}

std::vector<TcpPeer> ConnectedPeers(int port) {
  std::vector<TcpPeer> peers;
  ForEachConnection(port,
                    [&](int, const TcpPeer& peer) { peers.push_back(peer); });
  return peers;
}

}  // namespace diloco
