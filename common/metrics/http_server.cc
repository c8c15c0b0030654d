// The HTTP half of metrics.h on civetweb, which prometheus-cpp brings along,
// in Debian without IPv6. Its own Exposer cannot serve /livez and /readyz, so
// the answers are ours.
#include <civetweb.h>
#include <netdb.h>
#include <unistd.h>

#include <algorithm>
#include <utility>

#include "absl/strings/ascii.h"
#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/string_view.h"
#include "common/base/host_port.h"
#include "common/base/listen_address.h"
#include "common/base/status_macros.h"
#include "common/metrics/metrics.h"

namespace diloco {
namespace {

// A connection has a thread to itself from the start to the end, and one that
// says nothing has it for the whole timeout: enough threads that a few dozen of
// them leave some for the probes. Idle ones cost a stack that is never touched.
constexpr char kThreads[] = "64";
// For the whole request; those who ask are programs.
constexpr char kRequestTimeoutMs[] = "1000";

constexpr char kForeignHost[] =
    "this server does not answer to that name; use its IP address, or have "
    "your proxy send that in the Host header\n";

std::string FullNameOfMachine() {
  char host[NI_MAXHOST] = {};
  gethostname(host, sizeof(host) - 1);
  addrinfo hints = {};
  hints.ai_flags = AI_CANONNAME;
  addrinfo* found = nullptr;
  if (absl::StrContains(host, ".") ||
      getaddrinfo(host, nullptr, &hints, &found) != 0)
    return host;
  std::string name(absl::NullSafeStringView(found->ai_canonname));
  freeaddrinfo(found);
  return name;
}

// A web page can point its own domain at this port, and then read the answers
// (DNS rebinding). Its requests then name that domain in Host. Nobody can
// register an IP address, a name without a dot, or one in a private domain.
bool IsTrustedHost(absl::string_view header,
                   const std::vector<std::string>& hosts) {
  if (absl::StartsWith(header, "[")) return true;
  std::string name = absl::AsciiStrToLower(header.substr(0, header.find(':')));
  if (name.ends_with('.')) name.pop_back();
  if (!name.contains('.') ||
      name.find_first_not_of("0123456789.") == std::string::npos)
    return true;
  for (const char* domain :
       {".localhost", ".internal", ".svc", ".cluster.local"}) {
    if (name.ends_with(domain)) return true;
  }
  const auto is_name = [&](const std::string& host) {
    return absl::EqualsIgnoreCase(host, name);
  };
  if (std::ranges::any_of(hosts, is_name)) return true;
  static const auto* const kMachine = new std::string(FullNameOfMachine());
  return is_name(*kMachine);
}

class CivetServer final : public MetricsServer {
 public:
  CivetServer(const MetricsRegistry* registry,
              std::function<std::string()> not_ready, HttpRoutes routes,
              std::vector<std::string> hosts)
      : registry_(registry),
        not_ready_(std::move(not_ready)),
        routes_(std::move(routes)),
        hosts_(std::move(hosts)) {}
  ~CivetServer() override {
    if (context_ != nullptr) mg_stop(context_);
  }

  absl::Status Listen(const std::string& address) {
    const char* options[] = {"listening_ports",
                             address.c_str(),
                             "num_threads",
                             kThreads,
                             "request_timeout_ms",
                             kRequestTimeoutMs,
                             "enable_keep_alive",
                             "no",
                             nullptr};
    mg_callbacks callbacks = {};
    // Not a handler: one can only be set once the server answers already.
    callbacks.begin_request = &CivetServer::Answer;
    // It would write to stderr.
    callbacks.log_message = [](const mg_connection*, const char*) { return 1; };
    mg_init_data init = {};
    init.callbacks = &callbacks;
    init.user_data = this;
    init.configuration_options = options;
    char text[256] = "";
    mg_error_data error = {};
    error.text = text;
    error.text_buffer_size = sizeof(text);
    context_ = mg_start2(&init, &error);
    mg_server_port bound = {};
    if (context_ == nullptr || mg_get_server_ports(context_, 1, &bound) < 1) {
      return absl::UnavailableError(
          absl::StrCat("cannot serve metrics on ", address, ": ", text,
                       "; the address was free a moment ago: try again, or "
                       "change listen.metrics"));
    }
    port_ = bound.port;
    return absl::OkStatus();
  }

  int port() const override { return port_; }

 private:
  static int Answer(mg_connection* connection) {
    const mg_request_info* request = mg_get_request_info(connection);
    const auto* const self =
        static_cast<const CivetServer*>(request->user_data);
    // Nor is a body waited for, which nobody here wants.
    mg_disable_connection_keep_alive(connection);
    const absl::string_view method = request->request_method;
    const HttpResponse response = self->Respond(
        method, absl::NullSafeStringView(mg_get_header(connection, "Host")),
        request->local_uri);
    mg_printf(connection,
              "HTTP/1.1 %d %s\r\nContent-Type: %s\r\nContent-Length: %zu\r\n"
              "Content-Security-Policy: %s; frame-ancestors 'none'\r\n"
              "X-Content-Type-Options: nosniff\r\nCache-Control: no-store\r\n"
              "Connection: close\r\n\r\n",
              response.code,
              mg_get_response_code_text(connection, response.code),
              response.type.c_str(), response.body.size(),
              response.security_policy.c_str());
    if (method != "HEAD") {
      mg_write(connection, response.body.data(), response.body.size());
    }
    return response.code;
  }

  HttpResponse Respond(absl::string_view method, absl::string_view host,
                       const char* path) const {
    if (method != "GET" && method != "HEAD")
      return {405, "text/plain", "only GET and HEAD\n"};
    if (!IsTrustedHost(host, hosts_)) return {403, "text/plain", kForeignHost};
    return Get(path);
  }

  HttpResponse Get(const std::string& path) const {
    if (path == "/metrics") {
      return {200, "text/plain; version=0.0.4; charset=utf-8",
              registry_->Text()};
    }
    // Alive means that this answers; it must not depend on peers or the disk.
    if (path == "/livez") return {200, "text/plain", "ok\n"};
    if (path == "/readyz" || path == "/healthz") {
      const std::string reason = not_ready_ ? not_ready_() : "";
      if (reason.empty()) return {200, "text/plain", "ok\n"};
      return {503, "text/plain", absl::StrCat("not ready: ", reason, "\n")};
    }
    std::optional<HttpResponse> routed = routes_ ? routes_(path) : std::nullopt;
    if (routed.has_value()) return *std::move(routed);
    return {404, "text/plain", "not found; try /metrics /livez /readyz\n"};
  }

  const MetricsRegistry* const registry_;
  const std::function<std::string()> not_ready_;
  const HttpRoutes routes_;
  const std::vector<std::string> hosts_;
  mg_context* context_ = nullptr;
  int port_ = 0;
};

}  // namespace

absl::StatusOr<std::unique_ptr<MetricsServer>> MetricsServer::Start(
    const std::string& address, const MetricsRegistry* registry,
    std::function<std::string()> not_ready, HttpRoutes routes,
    std::vector<std::string> hosts) {
  // civetweb tells no busy port from a host that is none of this machine's.
  absl::StatusOr<std::string> usable = UsableListenAddress(address);
  if (usable.ok() && usable->front() == '[') {
    usable = absl::InvalidArgumentError(
        absl::StrCat("cannot listen on ", address,
                     ": metrics are served over IPv4 only, e.g. on "
                     "127.0.0.1:7601"));
  }
  if (!usable.ok()) {
    return absl::Status(usable.status().code(),
                        absl::StrCat(usable.status().message(),
                                     "; change listen.metrics or stop what "
                                     "listens there"));
  }
  hosts.push_back(HostOfAddress(address));
  auto server = std::make_unique<CivetServer>(
      registry, std::move(not_ready), std::move(routes), std::move(hosts));
  RETURN_IF_ERROR(server->Listen(*usable));
  return std::unique_ptr<MetricsServer>(std::move(server));
}

}  // namespace diloco
