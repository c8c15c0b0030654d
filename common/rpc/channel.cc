#include "common/rpc/channel.h"

#include <grpc/grpc.h>
#include <grpc/support/log.h>
#include <grpcpp/create_channel.h>
#include <grpcpp/security/credentials.h>
#include <grpcpp/support/channel_arguments.h>

#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_format.h"
#include "absl/strings/str_replace.h"
#include "common/rpc/keepalive.h"
#include "common/rpc/tls.h"
#include "common/security/http_proxy.h"
#include "common/wire/protocol.h"

namespace diloco {
namespace {

// gRPC prints a channel's arguments in some errors, and what it sends in
// traces. Both hold the proxy's password. It also reports each failed
// handshake, which ExplainTlsFailure does better.
void FilterGrpcLog(gpr_log_func_args* line) {
  if (absl::StartsWith(line->message, "Handshake failed with fatal error"))
    return;
  absl::FPrintF(stderr, "%s %s:%d] %s\n",
                gpr_log_severity_string(line->severity), line->file, line->line,
                absl::StrContains(line->message, kProxyAuthorization)
                    ? "(withheld: it holds the proxy's password)"
                    : line->message);
}

// These are the arguments that gRPC derives from GRPC_ARG_HTTP_PROXY, which we
// avoid: it obeys no_proxy, and cannot take a password that contains '@'.
void RouteThrough(const HttpProxy& proxy, const std::string& target,
                  grpc::ChannelArguments& args) {
  args.SetString("grpc.http_connect_server", target);
  if (!proxy.authorization.empty()) {
    args.SetString("grpc.http_connect_headers",
                   absl::StrCat(kProxyAuthorization, ":", proxy.authorization));
  }
}

std::string UriOfAddress(const std::string& address) {
  return address.starts_with('[')
             ? "ipv6:" + absl::StrReplaceAll(address, {{"%", "%25"}})
             : "ipv4:" + address;
}

}  // namespace

std::shared_ptr<grpc::Channel> MakeChannel(const std::string& target,
                                           ChannelKind kind) {
  return MakeChannelAs(CredentialsInUse().get(), target, kind);
}

std::shared_ptr<grpc::Channel> MakeChannelAs(const Credentials* credentials,
                                             const std::string& target,
                                             ChannelKind kind,
                                             const std::string& address) {
  KeepGrpc();
  gpr_set_log_function(FilterGrpcLog);
  grpc::ChannelArguments args;
  args.SetUserAgentPrefix(ProtocolUserAgent());
  // gRPC would send even loopback connections through http_proxy.
  args.SetInt(GRPC_ARG_ENABLE_HTTP_PROXY, 0);
  args.SetInt(GRPC_ARG_USE_LOCAL_SUBCHANNEL_POOL, 1);
  args.SetInt(GRPC_ARG_KEEPALIVE_TIME_MS, kClientPingMs);
  args.SetInt(GRPC_ARG_KEEPALIVE_TIMEOUT_MS, kPingTimeoutMs);
  args.SetInt(GRPC_ARG_KEEPALIVE_PERMIT_WITHOUT_CALLS, 1);
  args.SetInt(GRPC_ARG_HTTP2_MAX_PINGS_WITHOUT_DATA, 0);
  // gRPC's own pauses grow to two minutes; a coordinator that restarts should
  // be found again in seconds, and while a pause lasts, every call fails
  // without trying. The second one is how long a connection may take to come
  // about.
  args.SetInt(GRPC_ARG_INITIAL_RECONNECT_BACKOFF_MS, 200);
  args.SetInt(GRPC_ARG_MIN_RECONNECT_BACKOFF_MS,
              static_cast<int>(absl::ToInt64Milliseconds(kConnectTime)));
  args.SetInt(GRPC_ARG_MAX_RECONNECT_BACKOFF_MS, 1000);
  // A coordinator may come back at another address; gRPC would wait 30 s.
  args.SetInt(GRPC_ARG_DNS_MIN_TIME_BETWEEN_RESOLUTIONS_MS, 2000);
  if (kind == ChannelKind::kBulk) args.SetInt(GRPC_ARG_ENABLE_RETRIES, 0);
  const std::optional<HttpProxy> proxy = ProxyInUse();
  if (proxy) RouteThrough(*proxy, target, args);
  std::string peer = proxy ? "dns:///" + proxy->address : target;
  if (!address.empty()) peer = UriOfAddress(address);
  // The server's certificate is checked against this name.
  args.SetString(GRPC_ARG_DEFAULT_AUTHORITY,
                 absl::StrReplaceAll(target, {{"dns:///", ""}}));
  return grpc::CreateCustomChannel(
      peer,
      credentials == nullptr
          ? grpc::InsecureChannelCredentials()
          : grpc::SslCredentials({credentials->authority,
                                  credentials->identity.key,
                                  credentials->identity.chain}),
      args);
}

void KeepGrpc() {
  static const bool kept = (grpc_init(), true);
  (void)kept;
}

gpr_timespec TimeSpan(absl::Duration span) {
  // gRPC turns a span into an instant itself, so that no clock is read here.
  return gpr_time_from_millis(absl::ToInt64Milliseconds(span), GPR_TIMESPAN);
}

void SetTimeout(grpc::ClientContext* context, absl::Duration timeout) {
  context->set_deadline(TimeSpan(timeout));
}

}  // namespace diloco
