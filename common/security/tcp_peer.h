// Identifies the remote end of a TCP connection, in the same form for sockets
// and gRPC calls.
#ifndef COMMON_SECURITY_TCP_PEER_H_
#define COMMON_SECURITY_TCP_PEER_H_

#include <compare>
#include <optional>
#include <string>

#include "absl/strings/string_view.h"

namespace diloco {

struct TcpPeer {
  std::string ip;  // 4 or 16 bytes; IPv4 is never mapped into IPv6.
  int port = 0;

  auto operator<=>(const TcpPeer&) const = default;

  // Returns the part of the address that identifies one subscriber: the whole
  // of an IPv4 address, or the /64 prefix of an IPv6 address.
  std::string Network() const { return ip.substr(0, 8); }
};

// Returns nullopt unless `fd` is a connected IP socket.
std::optional<TcpPeer> PeerOfSocket(int fd);

// Parses IP:PORT or [IP]:PORT. Returns an empty TcpPeer for anything else.
TcpPeer PeerOfAddress(absl::string_view address);

// Parses a gRPC peer such as "ipv4:10.0.0.1:5" or "ipv6:%5B::1%5D:5". Returns
// an empty TcpPeer for anything else.
TcpPeer PeerOfUri(absl::string_view uri);

}  // namespace diloco

#endif  // COMMON_SECURITY_TCP_PEER_H_
