// Reads and writes network addresses of the form HOST:PORT or [IPV6]:PORT. All
// code that checks such an address, or needs a part of one, goes through here.
//
//   ASSIGN_OR_RETURN(const HostAndPort at, HostAndPort::Parse("[::1]:7600"));
#ifndef COMMON_BASE_HOST_PORT_H_
#define COMMON_BASE_HOST_PORT_H_

#include <string>

#include "absl/status/statusor.h"
#include "absl/strings/string_view.h"

namespace diloco {

struct HostAndPort {
  // The host is spelled as in the address. An IPv6 address has no brackets
  // here, and keeps its zone, as in fe80::1%eth0.
  std::string host;
  int port = 0;  // A server takes 0 for any free port.

  // Looks nothing up. Returns INVALID_ARGUMENT with a phrase such as "the port
  // is missing", to which the caller adds the address and where it came from.
  static absl::StatusOr<HostAndPort> Parse(absl::string_view address);

  // Returns exactly the text from which Parse makes this value.
  std::string ToString() const;
};

// The functions below are for callers that need no reason for a failure. They
// take a malformed address to have an empty host and port 0.
std::string HostOfAddress(absl::string_view address);
int PortOfAddress(absl::string_view address);
std::string ReplaceHost(absl::string_view address, const std::string& host);
std::string ReplacePort(absl::string_view address, int port);

}  // namespace diloco

#endif  // COMMON_BASE_HOST_PORT_H_
