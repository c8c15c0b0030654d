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
void ForEachDescriptor(Visit visit) {
  std::error_code error;
  std::filesystem::directory_iterator entry("/proc/self/fd", error);
  for (; !error && entry != std::filesystem::directory_iterator();
       entry.increment(error)) {
    visit(std::atoi(entry->path().filename().c_str()));
  }
}

template <typename Visit>
void ForEachConnection(int port, Visit visit) {
  ForEachDescriptor([&](int fd) {
    if (OwnPort(fd) != port) return;
    if (const auto peer = PeerOfSocket(fd)) visit(fd, *peer);
  });
}

}  // namespace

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

std::vector<TcpPeer> ConnectedPeers(int port) {
  std::vector<TcpPeer> peers;
  ForEachConnection(port,
                    [&](int, const TcpPeer& peer) { peers.push_back(peer); });
  return peers;
}

}  // namespace diloco
