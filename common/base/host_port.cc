#include "common/base/host_port.h"

#include <arpa/inet.h>

#include <algorithm>

#include "absl/strings/ascii.h"
#include "absl/strings/match.h"
#include "absl/strings/numbers.h"
#include "absl/strings/str_cat.h"

namespace diloco {
namespace {

bool IsIpv6WithZone(const std::string& host) {
  in6_addr parsed = {};
  const std::string without_zone = host.substr(0, host.find('%'));
  return inet_pton(AF_INET6, without_zone.c_str(), &parsed) == 1;
}

bool CanBeInHost(char c) {
  return absl::ascii_isalnum(c) || absl::StrContains("-._:%", c);
}

}  // namespace

// libcurl's URL parser does not fit. It accepts a login and a path, and it
// rewrites hosts that certificates and tokens must carry as written: it turns
// 127.1 into 127.0.0.1, and the zone of [fe80::1%251] into 1.
absl::StatusOr<HostAndPort> HostAndPort::Parse(absl::string_view address) {
  using absl::InvalidArgumentError;
  if (const size_t end = address.find("://"); end != absl::string_view::npos) {
    return InvalidArgumentError(absl::StrCat("it is a URL: remove \"",
                                             address.substr(0, end + 3),
                                             "\" and any path"));
  }
  const size_t colon = address.rfind(':');
  if (colon == absl::string_view::npos || address.back() == ':' ||
      address.back() == ']') {
    return InvalidArgumentError("the port is missing");
  }
  std::string name(address.substr(0, colon));
  if (name.empty()) return InvalidArgumentError("the host is missing");
  const bool bracketed = name.starts_with('[') && name.ends_with(']');
  if (bracketed) name = name.substr(1, name.size() - 2);
  if (name.find_first_of("[]") != std::string::npos)
    return InvalidArgumentError("brackets go around the whole host");
  if (bracketed && !IsIpv6WithZone(name))
    return InvalidArgumentError("there is no IPv6 address in the brackets");
  if (!bracketed && name.contains(':'))
    return InvalidArgumentError("write an IPv6 address in brackets");
  if (!std::ranges::all_of(name, CanBeInHost)) {
    return InvalidArgumentError(
        "the host may have only ASCII letters, digits, '-', '.' and '_'");
  }
  const std::string digits(address.substr(colon + 1));
  if (!std::ranges::all_of(digits, absl::ascii_isdigit))
    return InvalidArgumentError("the port must have only digits");
  if (digits.size() > 1 && digits.starts_with('0'))
    return InvalidArgumentError("the port has leading zeros");
  int number = 0;
  if (!absl::SimpleAtoi(digits, &number) || number > 65535)
    return InvalidArgumentError("the port is out of bounds");
  return HostAndPort{name, number};
}

std::string HostAndPort::ToString() const {
  return host.contains(':') ? absl::StrCat("[", host, "]:", port)
                            : absl::StrCat(host, ":", port);
}

std::string HostOfAddress(absl::string_view address) {
  return HostAndPort::Parse(address).value_or(HostAndPort()).host;
}

int PortOfAddress(absl::string_view address) {
  return HostAndPort::Parse(address).value_or(HostAndPort()).port;
}

std::string ReplaceHost(absl::string_view address, const std::string& host) {
  return HostAndPort{host, PortOfAddress(address)}.ToString();
}

std::string ReplacePort(absl::string_view address, int port) {
  return HostAndPort{HostOfAddress(address), port}.ToString();
}

}  // namespace diloco
