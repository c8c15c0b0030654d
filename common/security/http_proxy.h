// Lets a client reach its coordinator through an HTTP proxy. The proxy only
// opens a tunnel (CONNECT), so TLS still runs from end to end. The usual
// variables, such as https_proxy and no_proxy, are never followed.
#ifndef COMMON_SECURITY_HTTP_PROXY_H_
#define COMMON_SECURITY_HTTP_PROXY_H_

#include <optional>
#include <string>

#include "absl/status/statusor.h"
#include "absl/strings/string_view.h"

namespace diloco {

inline constexpr char kProxyVariable[] = "DILOCO_PROXY";
inline constexpr char kProxySyntax[] = "http://[USER:PASSWORD@]HOST:PORT";
inline constexpr char kProxyHelp[] =
    "http://[USER:PASSWORD@]HOST:PORT (or DILOCO_PROXY)";
inline constexpr char kProxyAuthorization[] = "Proxy-Authorization";

struct HttpProxy {
  std::string address;  // HOST:PORT
  // The value of the kProxyAuthorization header, or empty. The value contains
  // the password.
  std::string authorization;
};

// Parses kProxySyntax, in which the user and the password may be
// percent-encoded and the scheme may be omitted. "" and "none" mean no proxy.
// An error never quotes the URL.
absl::StatusOr<std::optional<HttpProxy>> ParseProxy(absl::string_view url);

// Returns `url` with *** in place of its password.
std::string WithoutPassword(absl::string_view url);

// Sends the later connections of this process through `url`. This function is
// thread-safe.
absl::Status UseProxy(absl::string_view url);
std::optional<HttpProxy> ProxyInUse();
// Returns the same, or the proxy of kProxyVariable if UseProxy was not called.
absl::StatusOr<std::optional<HttpProxy>> ProxyInUseOrDefault();

// Asks the proxy at the other end of `socket` for a tunnel to HOST:PORT. The
// proxy resolves the name. Waits as long as the socket's timeouts allow.
absl::Status OpenTunnel(int socket, const HttpProxy& proxy,
                        const std::string& target);

// Returns an UNAVAILABLE error that explains the proxy's HTTP status and says
// what to do.
absl::Status ProxyRefusal(const HttpProxy& proxy, int http_status);
absl::Status ProxyUnreachable(const HttpProxy& proxy, absl::string_view cause);

// Adds a note to a connection failure. The note names the proxy that was used,
// or else a variable such as https_proxy that is set but ignored.
absl::Status WithProxyNote(const absl::Status& failure);

}  // namespace diloco

#endif  // COMMON_SECURITY_HTTP_PROXY_H_
