#include "common/security/http_proxy.h"

#include <sys/socket.h>

#include <cerrno>
#include <cstring>
#include <utility>

#include "absl/strings/ascii.h"
#include "absl/strings/escaping.h"
#include "absl/strings/match.h"
#include "absl/strings/numbers.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/strip.h"
#include "common/base/environment.h"
#include "common/base/host_port.h"
#include "common/base/mutex.h"
#include "common/base/status_macros.h"
#include "common/security/percent_encoding.h"

namespace diloco {
namespace {

constexpr size_t kMaxProxyReplyBytes = 16 << 10;

struct ProcessProxy {
  Mutex mu;
  std::optional<HttpProxy> proxy ABSL_GUARDED_BY(mu);
  bool chosen ABSL_GUARDED_BY(mu) = false;
};

ProcessProxy& TheProxy() {
  static auto* const proxy = new ProcessProxy;
  return *proxy;
}

absl::Status BadProxyUrl(absl::string_view problem) {
  return absl::InvalidArgumentError(
      absl::StrCat(problem, "; expected ", kProxySyntax, ", or none"));
}

// Reads byte by byte, because what follows the header belongs to the tunnel.
absl::StatusOr<int> ReadProxyStatus(int socket) {
  std::string reply;
  while (!reply.ends_with("\r\n\r\n") && !reply.ends_with("\n\n") &&
         reply.size() < kMaxProxyReplyBytes) {
    char byte = 0;
    const ssize_t got = recv(socket, &byte, 1, 0);
    if (got < 0 && errno == EINTR) continue;
    if (got < 0 && errno == EAGAIN) {
      return absl::UnavailableError("did not open a tunnel in time");
    }
    if (got <= 0) return absl::UnavailableError("closed the connection");
    reply += byte;
    if (!absl::StartsWith("HTTP/", reply.substr(0, 5))) break;
  }
  int status = 0;
  if (reply.size() >= kMaxProxyReplyBytes ||
      !absl::SimpleAtoi(reply.substr(reply.find(' ') + 1, 3), &status) ||
      status < 100) {
    return absl::UnavailableError("does not answer in HTTP; check its port");
  }
  return status;
}

}  // namespace

absl::StatusOr<std::optional<HttpProxy>> ParseProxy(absl::string_view url) {
  url = absl::StripAsciiWhitespace(url);
  if (url.empty() || url == "none") return std::nullopt;
  constexpr absl::string_view kScheme = "http://";
  if (absl::StartsWithIgnoreCase(url, kScheme)) {
    url.remove_prefix(kScheme.size());
  } else if (absl::StrContains(url, "://")) {
    return BadProxyUrl("only HTTP proxies are supported");
  }
  HttpProxy proxy;
  // libcurl's URL parser refuses a password with a plain '@', '/' or '#'.
  if (const size_t at = url.rfind('@'); at != absl::string_view::npos) {
    std::string login = PercentDecode(url.substr(0, at));
    if (!absl::StrContains(url.substr(0, at), ':')) login += ':';
    proxy.authorization = "Basic " + absl::Base64Escape(login);
    url.remove_prefix(at + 1);
  }
  proxy.address = std::string(absl::StripSuffix(url, "/"));
  if (PortOfAddress(proxy.address) == 0) {
    return BadProxyUrl("the host or port is missing or malformed");
  }
  return proxy;
}

std::string WithoutPassword(absl::string_view url) {
  const size_t scheme = url.find("://");
  const size_t colon =
      url.find(':', scheme == absl::string_view::npos ? 0 : scheme + 1);
  const size_t at = url.rfind('@');
  if (at == absl::string_view::npos || colon > at) return std::string(url);
  return absl::StrCat(url.substr(0, colon), ":***", url.substr(at));
}

absl::Status UseProxy(absl::string_view url) {
  ASSIGN_OR_RETURN(std::optional<HttpProxy> parsed, ParseProxy(url));
  ProcessProxy& process = TheProxy();
  MutexLock lock(&process.mu);
  process.proxy = std::move(parsed);
  process.chosen = true;
  return absl::OkStatus();
}

std::optional<HttpProxy> ProxyInUse() {
  ProcessProxy& process = TheProxy();
  MutexLock lock(&process.mu);
  return process.proxy;
}

absl::StatusOr<std::optional<HttpProxy>> ProxyInUseOrDefault() {
  ProcessProxy& process = TheProxy();
  MutexLock lock(&process.mu);
  if (process.chosen) return process.proxy;
  return ParseProxy(Env(kProxyVariable));
}

absl::Status OpenTunnel(int socket, const HttpProxy& proxy,
                        const std::string& target) {
  if (PortOfAddress(target) == 0) {
    return absl::InvalidArgumentError(
        "a proxy needs this address as HOST:PORT");
  }
  std::string request =
      absl::StrCat("CONNECT ", target, " HTTP/1.1\r\nHost: ", target, "\r\n");
  if (!proxy.authorization.empty()) {
    absl::StrAppend(&request, kProxyAuthorization, ": ", proxy.authorization,
                    "\r\n");
  }
  request += "\r\n";
  if (send(socket, request.data(), request.size(), MSG_NOSIGNAL) < 0) {
    return ProxyUnreachable(proxy, std::strerror(errno));
  }
  const absl::StatusOr<int> status = ReadProxyStatus(socket);
  if (!status.ok()) {
    return absl::UnavailableError(absl::StrCat("the proxy ", proxy.address, " ",
                                               status.status().message()));
  }
  return *status / 100 == 2 ? absl::OkStatus() : ProxyRefusal(proxy, *status);
}

absl::Status ProxyRefusal(const HttpProxy& proxy, int http_status) {
  const char* meaning = "it refuses the tunnel";
  if (http_status == 401 || http_status == 407) {
    meaning =
        proxy.authorization.empty()
            ? "it needs a login; give it as http://USER:PASSWORD@HOST:PORT"
            : "it refuses the user or password";
  } else if (http_status == 403) {
    meaning =
        "it forbids this tunnel; many proxies allow only port 443, so have "
        "this address allowed, or let the coordinator listen on that port";
  } else if (http_status >= 500) {
    meaning = "it cannot resolve or reach the coordinator";
  }
  return absl::UnavailableError(absl::StrCat("the proxy ", proxy.address,
                                             " answered with HTTP ",
                                             http_status, ": ", meaning));
}

absl::Status ProxyUnreachable(const HttpProxy& proxy, absl::string_view cause) {
  return absl::UnavailableError(
      absl::StrCat("the proxy ", proxy.address, " cannot be reached: ", cause));
}

absl::Status WithProxyNote(const absl::Status& failure) {
  if (const std::optional<HttpProxy> proxy = ProxyInUse()) {
    return {failure.code(), absl::StrCat(failure.message(),
                                         "; the connection goes through the "
                                         "proxy ",
                                         proxy->address)};
  }
  for (const char* name : {"https_proxy", "HTTPS_PROXY", "grpc_proxy",
                           "http_proxy", "all_proxy", "ALL_PROXY"}) {
    if (Env(name).empty()) continue;
    return {failure.code(),
            absl::StrCat(failure.message(), "; ", name,
                         " is set but is not used: if this host needs the "
                         "proxy, set ",
                         kProxyVariable, "=$", name)};
  }
  return failure;
}

}  // namespace diloco
