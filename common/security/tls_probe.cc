#include "common/security/tls_probe.h"

#include <fcntl.h>
#include <netdb.h>
#include <openssl/err.h>
#include <poll.h>
#include <sys/socket.h>
#include <unistd.h>

#include <atomic>
#include <cerrno>
#include <cstring>
#include <thread>

#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_join.h"
#include "common/base/clock.h"
#include "common/base/host_port.h"
#include "common/base/shutdown.h"
#include "common/base/status_macros.h"
#include "common/security/addresses.h"
#include "common/security/certificate.h"
#include "common/security/http_proxy.h"
#include "common/security/openssl.h"

namespace diloco {
namespace {

// Connects to single addresses of a server. Thread-safe.
class Prober {
 public:
  Prober(const std::string& target, absl::Duration timeout)
      : target_(target), timeout_(timeout) {}

  absl::StatusOr<std::vector<AddressReport>> TryAll(bool tls,
                                                    bool one_is_enough) {
    const std::string& name = proxy_ ? proxy_->address : target_;
    StartLookup(name);
    Addresses known = AwaitAddresses(name, kHeadStart);
    const Instant asked = Clock::Real()->Now();
    while (known.list.empty() && known.looking && !IsOver(asked))
      known = AwaitAddresses(name, kHeadStart);
    if (known.list.empty()) {
      const std::string cause =
          absl::StrCat("DNS resolution failed for ", name, ": ",
                       known.looking ? "no name server answers" : known.error);
      return proxy_ ? ProxyUnreachable(*proxy_, cause)
                    : WithProxyNote(absl::UnavailableError(cause));
    }
    std::vector<AddressReport> reports(known.list.size());
    std::vector<std::thread> threads;
    threads.reserve(reports.size());
    for (size_t i = 0; i < reports.size(); ++i) {
      threads.emplace_back([&, i] {
        reports[i] = {known.list[i], Try(known.list[i], tls)};
        if (one_is_enough && reports[i].chain.ok() && !done_.exchange(true))
          NoteAnswering(name, known.list[i]);
      });
    }
    for (std::thread& thread : threads) thread.join();
    return reports;
  }

 private:
  bool IsOver(Instant start) const {
    return done_ || ShutdownRequested() ||
           Clock::Real()->Now() - start >= timeout_;
  }

  // Returns false if the time since `start` runs out first.
  bool Await(int fd, short events, Instant start) const {
    pollfd polled = {fd, events, 0};
    while (!IsOver(start)) {
      if (poll(&polled, 1, 20) > 0) return true;
    }
    return false;
  }

  absl::StatusOr<SslPtr<BIO>> ConnectTo(const std::string& address,
                                        Instant start) const {
    addrinfo hints = {};
    hints.ai_socktype = SOCK_STREAM;
    hints.ai_flags = AI_NUMERICHOST;
    addrinfo* found = nullptr;
    const int failed = getaddrinfo(HostOfAddress(address).c_str(),
                                   absl::StrCat(PortOfAddress(address)).c_str(),
                                   &hints, &found);
    if (failed != 0) return absl::UnavailableError(gai_strerror(failed));
    const std::unique_ptr<addrinfo, void (*)(addrinfo*)> owned(found,
                                                               freeaddrinfo);
    const int fd =
        socket(found->ai_family, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
    if (fd < 0) return absl::UnavailableError(std::strerror(errno));
    SslPtr<BIO> connection(BIO_new_socket(fd, BIO_CLOSE));
    int error = connect(fd, found->ai_addr, found->ai_addrlen) == 0 ? 0 : errno;
    if (error == EINPROGRESS) {
      if (!Await(fd, POLLOUT, start)) {
        return absl::UnavailableError(absl::StrCat(
            "timed out after ", absl::FormatDuration(timeout_),
            "; the host is down, or a firewall drops the packets"));
      }
      socklen_t size = sizeof(error);
      getsockopt(fd, SOL_SOCKET, SO_ERROR, &error, &size);
    }
    if (error == ECONNREFUSED)
      return absl::UnavailableError(
          "Connection refused; nothing listens on that port");
    if (error != 0) return absl::UnavailableError(std::strerror(error));
    return connection;
  }

  absl::Status Tunnel(int fd) const {
    const timeval limit = absl::ToTimeval(timeout_);
    setsockopt(fd, SOL_SOCKET, SO_RCVTIMEO, &limit, sizeof(limit));
    fcntl(fd, F_SETFL, 0);
    RETURN_IF_ERROR(OpenTunnel(fd, *proxy_, target_));
    fcntl(fd, F_SETFL, O_NONBLOCK);
    return absl::OkStatus();
  }

  absl::StatusOr<std::vector<std::string>> Try(const std::string& address,
                                               bool tls) const {
    const Instant start = Clock::Real()->Now();
    absl::StatusOr<SslPtr<BIO>> connection = ConnectTo(address, start);
    if (!connection.ok()) {
      return proxy_ ? ProxyUnreachable(*proxy_, connection.status().message())
                    : connection.status();
    }
    const int fd = static_cast<int>(BIO_get_fd(connection->get(), nullptr));
    if (proxy_) RETURN_IF_ERROR(Tunnel(fd));
    if (!tls) return std::vector<std::string>();
    auto chain = ShakeHands(*std::move(connection), fd, start);
    return chain.ok() || !proxy_ ? chain : WithProxyNote(chain.status());
  }

  absl::StatusOr<std::vector<std::string>> ShakeHands(SslPtr<BIO> connection,
                                                      int fd,
                                                      Instant start) const {
    const SslPtr<SSL_CTX> context(SSL_CTX_new(TLS_client_method()));
    const SslPtr<SSL> tls(SSL_new(context.get()));
    BIO* const both_ways = connection.release();
    SSL_set_bio(tls.get(), both_ways, both_ways);
    constexpr unsigned char kHttp2[] = {2, 'h', '2'};
    SSL_set_alpn_protos(tls.get(), kHttp2, sizeof(kHttp2));
    const std::string host = HostOfAddress(target_);
    SSL_set_tlsext_host_name(tls.get(), host.c_str());
    int result = 0;
    while ((result = SSL_connect(tls.get())) != 1) {
      const int wants = SSL_get_error(tls.get(), result);
      if (wants != SSL_ERROR_WANT_READ && wants != SSL_ERROR_WANT_WRITE) break;
      if (!Await(fd, wants == SSL_ERROR_WANT_READ ? POLLIN : POLLOUT, start)) {
        return absl::UnavailableError(absl::StrCat(
            "it accepts the connection, but the TLS handshake timed out after ",
            absl::FormatDuration(timeout_), "; unless the coordinator hangs, ",
            kMtuAdvice));
      }
    }
    ERR_clear_error();
    std::vector<std::string> chain;
    const auto* presented = SSL_get_peer_cert_chain(tls.get());
    for (int i = 0; result == 1 && i < sk_X509_num(presented); ++i) {
      chain.push_back(
          Serialised(PEM_write_bio_X509, sk_X509_value(presented, i)));
    }
    if (chain.empty()) {
      return absl::UnavailableError(
          "it does not answer in TLS; a coordinator with security.tls off in "
          "its run file takes no token or credentials");
    }
    return chain;
  }

  const std::string& target_;
  const absl::Duration timeout_;
  const std::optional<HttpProxy> proxy_ = ProxyInUse();
  std::atomic<bool> done_ = false;
};

}  // namespace

absl::StatusOr<std::vector<AddressReport>> ProbeAddresses(
    const std::string& address, bool tls, absl::Duration timeout) {
  return Prober(address, timeout).TryAll(tls, /*one_is_enough=*/false);
}

absl::StatusOr<std::vector<std::string>> FetchServerChain(
    const std::string& address, absl::Duration timeout) {
  ASSIGN_OR_RETURN(
      const std::vector<AddressReport> reports,
      Prober(address, timeout).TryAll(/*tls=*/true, /*one_is_enough=*/true));
  std::vector<std::string> outcomes;
  for (const AddressReport& report : reports) {
    if (report.chain.ok()) return report.chain;
    outcomes.push_back(absl::StrCat(report.address, " (",
                                    report.chain.status().message(), ")"));
  }
  if (ProxyInUse().has_value()) {
    // An address of the proxy that answered says more than one that did not.
    for (const AddressReport& report : reports) {
      if (!absl::StrContains(report.chain.status().message(),
                             "cannot be reached")) {
        return report.chain;
      }
    }
    return reports[0].chain;
  }
  return WithProxyNote(absl::UnavailableError("failed to connect to " +
                                              absl::StrJoin(outcomes, ", ")));
}

absl::Status CheckServerChain(const std::vector<std::string>& chain,
                              const std::string& authority,
                              const std::string& address, absl::Time now) {
  if (!VerifyChain(absl::StrJoin(chain, ""), authority, CertificateUse::kServer)
           .ok()) {
    return absl::PermissionDeniedError(
        "its certificate comes from another CA than the token or credentials "
        "name: it serves another run, or something intercepts the connection");
  }
  const std::string host = HostOfAddress(address);
  if (!CertifiesHost(chain[0], host)) {
    return absl::PermissionDeniedError(
        absl::StrCat("its certificate is not for the host name ", host,
                     "; connect by a name in security.hosts, or add this one "
                     "and restart the coordinator"));
  }
  ASSIGN_OR_RETURN(const CertificateInfo info, InspectCertificate(chain[0]));
  if (now >= info.not_before && now <= info.not_after) return absl::OkStatus();
  return absl::PermissionDeniedError(absl::StrCat(
      "its certificate is valid from ", UtcText(info.not_before), " to ",
      UtcText(info.not_after), ", but this machine's clock says ", UtcText(now),
      "; correct the clock, or replace the certificate"));
}

bool IsLoopback(const std::string& address) {
  const std::string host = HostOfAddress(address);
  return host.starts_with("127.") || host == "localhost" || host == "::1";
}

}  // namespace diloco
