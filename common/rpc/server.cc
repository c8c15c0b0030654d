#include "common/rpc/server.h"

#include <grpc/grpc.h>
#include <grpc/grpc_security.h>
#include <grpcpp/health_check_service_interface.h>
#include <grpcpp/security/server_credentials.h>
#include <grpcpp/server_builder.h>

#include <optional>
#include <thread>

#include "absl/strings/str_cat.h"
#include "common/base/clock.h"
#include "common/base/listen_address.h"
#include "common/base/mutex.h"
#include "common/base/status_macros.h"
#include "common/rpc/channel.h"
#include "common/rpc/cut_connections.h"
#include "common/rpc/keepalive.h"
#include "common/security/certificate.h"

namespace diloco {
namespace {

// How far a sender may be ahead of what reads its stream before the probe has
// found anything.
constexpr int kStreamWindowBytes = 2 << 20;

// Calls have so long to end once they are cancelled.
constexpr absl::Duration kCancelTime = absl::Seconds(1);

// Limits for a port that strangers can reach.
constexpr int kIdleMs = 300'000;
constexpr int kStreamsPerConnection = 32;

void LimitStrangers(grpc::ServerBuilder& builder) {
  builder.AddChannelArgument(
      GRPC_ARG_SERVER_HANDSHAKE_TIMEOUT_MS,
      static_cast<int>(absl::ToInt64Milliseconds(kConnectTime)));
  builder.AddChannelArgument(GRPC_ARG_MAX_CONNECTION_IDLE_MS, kIdleMs);
  builder.AddChannelArgument(GRPC_ARG_MAX_CONCURRENT_STREAMS,
                             kStreamsPerConnection);
}

}  // namespace

// Credentials whose certificate can be replaced. gRPC's C++ API can only watch
// files, and would serve whatever it finds in them. Its C API asks before each
// handshake, so the caller can check a certificate first.
class RpcServer::TlsCredentials final : public grpc::ServerCredentials {
 public:
  explicit TlsCredentials(const CertifiedKey& first)
      : next_(first),
        credentials_(grpc_ssl_server_credentials_create_with_options(
            grpc_ssl_server_credentials_create_options_using_config_fetcher(
                GRPC_SSL_REQUEST_CLIENT_CERTIFICATE_BUT_DONT_VERIFY, &Fetch,
                this))) {}
  ~TlsCredentials() override { grpc_server_credentials_release(credentials_); }

  void Replace(const CertifiedKey& next) {
    MutexLock lock(&mu_);
    next_ = next;
  }

  // The services check their callers themselves.
  void SetAuthMetadataProcessor(
      const std::shared_ptr<grpc::AuthMetadataProcessor>&) override {}

 private:
  static grpc_ssl_certificate_config_reload_status Fetch(
      void* self, grpc_ssl_server_certificate_config** config) {
    auto& tls = *static_cast<TlsCredentials*>(self);
    MutexLock lock(&tls.mu_);
    if (!tls.next_.has_value())
      return GRPC_SSL_CERTIFICATE_CONFIG_RELOAD_UNCHANGED;
    const grpc_ssl_pem_key_cert_pair pair = {tls.next_->key.c_str(),
                                             tls.next_->chain.c_str()};
    // gRPC insists on roots for clients, although it is not to verify them.
    *config =
        grpc_ssl_server_certificate_config_create(pair.cert_chain, &pair, 1);
    tls.next_.reset();
    return GRPC_SSL_CERTIFICATE_CONFIG_RELOAD_NEW;
  }

  int AddPortToServer(const std::string& address,
                      grpc_server* server) override {
    return grpc_server_add_http2_port(server, address.c_str(), credentials_);
  }

  Mutex mu_;
  std::optional<CertifiedKey> next_ ABSL_GUARDED_BY(mu_);
  grpc_server_credentials* const credentials_;
};

absl::Status CheckCanListen(const std::string& address) {
  const absl::Status status = UsableListenAddress(address).status();
  if (status.ok()) return status;
  return absl::Status(status.code(),
                      absl::StrCat(status.message(),
                                   "; change listen.control or stop what "
                                   "listens there"));
}

absl::StatusOr<std::unique_ptr<RpcServer>> RpcServer::Start(
    const std::string& address, const std::vector<grpc::Service*>& services,
    grpc::CallbackGenericService* others, const CertifiedKey* tls,
    std::shared_ptr<BufferQuota> quota) {
  // gRPC would say no more than that it failed, and log lines of its own.
  RETURN_IF_ERROR(CheckCanListen(address));

  KeepGrpc();
  grpc::EnableDefaultHealthCheckService(true);
  grpc::ServerBuilder builder;
  // Without this a second server on the port would share it silently.
  builder.AddChannelArgument(GRPC_ARG_ALLOW_REUSEPORT, 0);
  builder.AddChannelArgument(
      GRPC_ARG_HTTP2_MIN_RECV_PING_INTERVAL_WITHOUT_DATA_MS, kServerMinPingMs);
  builder.AddChannelArgument(GRPC_ARG_KEEPALIVE_PERMIT_WITHOUT_CALLS, 1);
  builder.AddChannelArgument(GRPC_ARG_KEEPALIVE_TIME_MS, kServerPingMs);
  builder.AddChannelArgument(GRPC_ARG_KEEPALIVE_TIMEOUT_MS, kPingTimeoutMs);
  builder.AddChannelArgument(GRPC_ARG_HTTP2_STREAM_LOOKAHEAD_BYTES,
                             kStreamWindowBytes);
  // Each connection would otherwise keep a read buffer of up to 4 MiB.
  builder.AddChannelArgument(GRPC_ARG_TCP_MAX_READ_CHUNK_SIZE, 256 << 10);
  auto server = std::unique_ptr<RpcServer>(new RpcServer);
  server->quota_ = std::move(quota);
  builder.SetResourceQuota(server->quota_->get());
  int bound = 0;
  if (tls == nullptr) {
    builder.AddListeningPort(address, grpc::InsecureServerCredentials(),
                             &bound);
  } else {
    LimitStrangers(builder);
    server->tls_ = std::make_shared<TlsCredentials>(*tls);
    builder.AddListeningPort(address, server->tls_, &bound);
  }
  for (grpc::Service* service : services) builder.RegisterService(service);
  if (others != nullptr) builder.RegisterCallbackGenericService(others);

  server->server_ = builder.BuildAndStart();
  if (server->server_ == nullptr || bound <= 0) {
    return absl::UnavailableError(absl::StrCat(
        "cannot listen on ", address,
        ": it was free a moment ago; try again, or change listen.control"));
  }
  server->port_ = bound;
  AskForBbrAt(bound);
  return server;
}

RpcServer::~RpcServer() { Shutdown(absl::ZeroDuration()); }

void RpcServer::UseCertificate(const CertifiedKey& tls) { tls_->Replace(tls); }

void RpcServer::SetNotServing() {
  if (server_ == nullptr) return;
  if (auto* health = server_->GetHealthCheckService()) {
    health->SetServingStatus(false);
  }
}

void RpcServer::Shutdown(absl::Duration grace) {
  if (server_ == nullptr) return;
  // A cancelled call ends once what was handed to its socket has gone out, and
  // a peer that stands still keeps that until its pings time out.
  Mutex mu;
  CondVar changed;
  bool done = false;
  std::thread cutter([&] {
    const Instant end = Clock::Real()->Now() + grace + kCancelTime;
    MutexLock lock(&mu);
    while (!done) {
      const absl::Duration left = end - Clock::Real()->Now();
      if (left <= absl::ZeroDuration()) return CutConnections(port_);
      changed.WaitFor(&mu, left);
    }
  });
  server_->Shutdown(
      gpr_time_from_millis(absl::ToInt64Milliseconds(grace), GPR_TIMESPAN));
  server_->Wait();
  {
    MutexLock lock(&mu);
    done = true;
    changed.SignalAll();
  }
  cutter.join();
  server_.reset();
}

}  // namespace diloco
