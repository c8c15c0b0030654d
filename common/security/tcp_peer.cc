#include "common/security/tcp_peer.h"

#include <arpa/inet.h>
#include <netinet/in.h>
#include <sys/socket.h>

#include "absl/strings/strip.h"
#include "common/base/host_port.h"
#include "common/security/percent_encoding.h"

namespace diloco {
namespace {

std::string IpBytes(const in_addr& ip) {
  return {reinterpret_cast<const char*>(&ip), sizeof(ip)};
}

std::string IpBytes(const in6_addr& ip) {
  const std::string bytes(reinterpret_cast<const char*>(&ip), sizeof(ip));
  return IN6_IS_ADDR_V4MAPPED(&ip) ? bytes.substr(12) : bytes;
}

}  // namespace

std::optional<TcpPeer> PeerOfSocket(int fd) {
  union {
    sockaddr any;
    sockaddr_in v4;
    sockaddr_in6 v6;
  } peer = {};
  socklen_t size = sizeof(peer);
  if (getpeername(fd, &peer.any, &size) != 0) return std::nullopt;
  if (peer.any.sa_family == AF_INET)
    return TcpPeer{IpBytes(peer.v4.sin_addr), ntohs(peer.v4.sin_port)};
  if (peer.any.sa_family == AF_INET6)
    return TcpPeer{IpBytes(peer.v6.sin6_addr), ntohs(peer.v6.sin6_port)};
  return std::nullopt;
}

TcpPeer PeerOfAddress(absl::string_view address) {
  const absl::StatusOr<HostAndPort> parsed = HostAndPort::Parse(address);
  if (!parsed.ok()) return {};
  // This drops a link-local address's zone.
  const std::string host = parsed->host.substr(0, parsed->host.find('%'));
  if (in_addr ip{}; inet_pton(AF_INET, host.c_str(), &ip) == 1)
    return {IpBytes(ip), parsed->port};
  if (in6_addr ip{}; inet_pton(AF_INET6, host.c_str(), &ip) == 1)
    return {IpBytes(ip), parsed->port};
  return {};
}

TcpPeer PeerOfUri(absl::string_view uri) {
  if (!absl::ConsumePrefix(&uri, "ipv4:") &&
      !absl::ConsumePrefix(&uri, "ipv6:"))
    return {};
  return PeerOfAddress(PercentDecode(uri));
}

}  // namespace diloco
