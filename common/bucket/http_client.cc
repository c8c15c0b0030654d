#include "common/bucket/http_client.h"

#include <curl/curl.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <openssl/evp.h>
#include <sys/socket.h>

#include <algorithm>
#include <memory>
#include <optional>
#include <utility>

#include "absl/strings/escaping.h"
#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "absl/time/time.h"
#include "common/base/backoff.h"
#include "common/base/bbr.h"
#include "common/base/clock.h"
#include "common/base/environment.h"
#include "common/base/ids.h"
#include "common/base/logging.h"
#include "common/base/random_source.h"
#include "common/base/shutdown.h"
#include "common/base/status_macros.h"
#include "common/base/utf8.h"
#include "common/base/version.h"
#include "common/bucket/store_reply.h"
#include "common/hub/curl_trust.h"
#include "common/hub/hub_environment.h"
#include "common/security/http_proxy.h"

namespace diloco {
namespace {

constexpr char kStoreProxyVariable[] = "DILOCO_STORE_PROXY";
constexpr int kStoreAttempts = 4;
// A connect timeout includes the name lookup, and libcurl gives each address
// half of what is left. A small request fails sooner, because the leader's
// lease depends on it.
constexpr long kSmallConnectSeconds = 10;
constexpr long kLargeConnectSeconds = 20;
// A connection whose packets or keepalive probes go unacknowledged for this
// long is dead, as after a change of address.
constexpr int kUnacknowledgedMs = 20'000;
constexpr long kKeepaliveSeconds = 5;
// The kernel sends what it holds at any rate, so it gets little in advance.
constexpr int kUnsentBytes = 64 << 10;
// A body is handed over in pieces that take about this long, so that a flow can
// measure and pace a slow link.
constexpr absl::Duration kPieceTime = absl::Milliseconds(50);
constexpr size_t kLeastPieceBytes = 8 << 10;
constexpr size_t kMostPieceBytes = 256 << 10;
// Without progress. A slice may lie in the buffers of a slow link for long.
constexpr long kSmallStallSeconds = 15;
constexpr long kLargeStallSeconds = 60;
// From this size the store is asked first whether it will take the body.
constexpr uint64_t kLargeBodyBytes = 1 << 20;
constexpr size_t kMostErrorBytes = 16 << 10;

absl::StatusOr<std::optional<HttpProxy>> StoreProxy() {
  const std::string url = Env(kStoreProxyVariable);
  if (url.empty()) return ProxyInUse();
  absl::StatusOr<std::optional<HttpProxy>> proxy = ParseProxy(url);
  if (proxy.ok()) return proxy;
  return absl::FailedPreconditionError(
      absl::StrCat(kStoreProxyVariable, ": ", proxy.status().message()));
}

// One request and its reply.
class Exchange {
 public:
  // The reply's body is appended to what `reply` holds of it.
  Exchange(CURL* curl, const StoreRequest& request,
           std::optional<HttpProxy> proxy, const std::string& ca_bundle,
           std::string& reply)
      : curl_(curl),
        request_(request),
        proxy_(std::move(proxy)),
        ca_bundle_(ca_bundle),
        unsent_(request.body),
        reply_(reply) {
    curl_easy_reset(curl_);
    Set(CURLOPT_URL, request.url.c_str());
    Set(CURLOPT_CUSTOMREQUEST, request.method);
    Set(CURLOPT_USERAGENT, absl::StrCat("diloco/", BuildVersion()).c_str());
    Set(CURLOPT_HTTP_VERSION, static_cast<long>(CURL_HTTP_VERSION_1_1));
    Set(CURLOPT_NOSIGNAL, 1L);
    Set(CURLOPT_TCP_KEEPALIVE, 1L);
    Set(CURLOPT_TCP_KEEPIDLE, kKeepaliveSeconds);
    Set(CURLOPT_TCP_KEEPINTVL, kKeepaliveSeconds);
    Set(CURLOPT_SOCKOPTFUNCTION, &OnSocket);
    Set(CURLOPT_CONNECTTIMEOUT,
        request.flow ? kLargeConnectSeconds : kSmallConnectSeconds);
    Set(CURLOPT_LOW_SPEED_LIMIT, 1L);
    Set(CURLOPT_LOW_SPEED_TIME,
        request.flow ? kLargeStallSeconds : kSmallStallSeconds);
    Set(CURLOPT_BUFFERSIZE, 256L << 10);
    Set(CURLOPT_UPLOAD_BUFFERSIZE, static_cast<long>(kMostPieceBytes));
    Set(CURLOPT_WRITEFUNCTION, &OnReceive);
    Set(CURLOPT_WRITEDATA, this);
    Set(CURLOPT_XFERINFOFUNCTION, &OnIdle);
    Set(CURLOPT_XFERINFODATA, this);
    Set(CURLOPT_NOPROGRESS, 0L);
    if (!reply.empty())
      Set(CURLOPT_RANGE, absl::StrCat(reply.size(), "-").c_str());
    if (absl::string_view(request.method) != "GET") SetBody();
    for (const std::string& header : request.headers) Add(headers_, header);
    Set(CURLOPT_HTTPHEADER, headers_.get());
    SetRoute();
  }

  absl::Status Perform() {
    const CURLcode result = curl_easy_perform(curl_);
    if (!ended_.ok()) return ended_;
    // A store may refuse a body by closing the connection.
    if (Code() >= 300) return Refusal();
    if (result == CURLE_OK) return absl::OkStatus();
    if (result == CURLE_SSL_CACERT_BADFILE) {
      return absl::FailedPreconditionError(
          absl::StrCat("cannot read certificates from ", Printable(CaBundle()),
                       "; correct AWS_CA_BUNDLE or SSL_CERT_FILE, or the "
                       "profile's ca_bundle"));
    }
    if (result == CURLE_PEER_FAILED_VERIFICATION) {
      return absl::FailedPreconditionError(
          "the store's certificate is not trusted, or is for another name; "
          "name its CA in AWS_CA_BUNDLE or SSL_CERT_FILE");
    }
    long tunnel = 0;
    curl_easy_getinfo(curl_, CURLINFO_HTTP_CONNECTCODE, &tunnel);
    if (proxy_.has_value() && tunnel >= 300)
      return ProxyRefusal(*proxy_, static_cast<int>(tunnel));
    const absl::Status failure = absl::UnavailableError(absl::StrCat(
        "the store does not answer (", curl_easy_strerror(result), ")"));
    return result == CURLE_COULDNT_CONNECT && Env(kStoreProxyVariable).empty()
               ? WithProxyNote(failure)
               : failure;
  }

  bool NamesVersion() const {
    const std::string version = Header("x-amz-version-id");
    return !version.empty() && version != "null";
  }

 private:
  using HeaderList = std::unique_ptr<curl_slist, void (*)(curl_slist*)>;

  template <typename Value>
  void Set(CURLoption option, Value value) {
    curl_easy_setopt(curl_, option, value);
  }
  static void Add(HeaderList& list, const std::string& header) {
    list.reset(curl_slist_append(list.release(), header.c_str()));
  }
  std::string CaBundle() const {
    std::string bundle = Env("AWS_CA_BUNDLE");
    if (bundle.empty()) bundle = ca_bundle_;
    return bundle.empty() ? HubCaBundle() : bundle;
  }
  long Code() const {
    long code = 0;
    curl_easy_getinfo(curl_, CURLINFO_RESPONSE_CODE, &code);
    return code;
  }

  void SetBody() {
    Set(CURLOPT_UPLOAD, 1L);
    Set(CURLOPT_INFILESIZE_LARGE, static_cast<curl_off_t>(unsent_.size()));
    Set(CURLOPT_READFUNCTION, &OnSend);
    Set(CURLOPT_READDATA, this);
    Set(CURLOPT_SEEKFUNCTION, &OnRewind);
    Set(CURLOPT_SEEKDATA, this);
    if (unsent_.size() < kLargeBodyBytes) Add(headers_, "Expect:");
  }

  void SetRoute() {
    // The empty text keeps libcurl from following the environment.
    Set(CURLOPT_PROXY, proxy_.has_value() ? proxy_->address.c_str() : "");
    if (proxy_.has_value()) {
      Set(CURLOPT_NOPROXY, "");
      Set(CURLOPT_HTTPPROXYTUNNEL, 1L);
      if (!proxy_->authorization.empty()) {
        Add(proxy_headers_,
            absl::StrCat(kProxyAuthorization, ": ", proxy_->authorization));
        Set(CURLOPT_PROXYHEADER, proxy_headers_.get());
      }
    }
    TrustAuthorities(curl_, CaBundle());
  }

  std::string Header(const char* name) const {
    curl_header* header = nullptr;
    return curl_easy_header(curl_, name, 0, CURLH_HEADER, -1, &header) ==
                   CURLHE_OK
               ? header->value
               : "";
  }

  absl::Status Refusal() const {
    StoreRefusal refusal = {Code(), error_,
                            absl::string_view(request_.method) != "GET",
                            Header("x-amz-bucket-region")};
    if (const time_t date = curl_getdate(Header("Date").c_str(), nullptr);
        date > 0) {
      refusal.skew =
          absl::AbsDuration(absl::FromTimeT(date) - Clock::Real()->WallTime());
    }
    return StatusOfRefusal(refusal);
  }

  bool Pass(uint64_t bytes) {
    if (request_.flow && !request_.flow(bytes))
      ended_ = absl::CancelledError("the transfer was cancelled");
    return ended_.ok();
  }

  bool Receive(absl::string_view bytes) {
    if (Code() >= 300) {
      if (error_.size() < kMostErrorBytes) absl::StrAppend(&error_, bytes);
      return true;
    }
    if (!std::exchange(receiving_, true)) {
      if (Code() != 206) reply_.clear();
      curl_off_t length = 0;
      curl_easy_getinfo(curl_, CURLINFO_CONTENT_LENGTH_DOWNLOAD_T, &length);
      reply_.reserve(std::min<uint64_t>(
          request_.most, reply_.size() + std::max<curl_off_t>(length, 0)));
    }
    if (reply_.size() + bytes.size() > request_.most) {
      ended_ = absl::DataLossError(
          absl::StrCat("the object has more than ", request_.most, " bytes"));
      return false;
    }
    absl::StrAppend(&reply_, bytes);
    return Pass(bytes.size());
  }

  size_t NextPiece() {
    const Instant now = Clock::Real()->Now();
    const absl::Duration took = now - std::exchange(piece_at_, now);
    if (took < kPieceTime / 2) piece_ = std::min(2 * piece_, kMostPieceBytes);
    if (took > kPieceTime) piece_ = std::max(piece_ / 4, kLeastPieceBytes);
    return piece_;
  }

  static int OnSocket(void*, curl_socket_t fd, curlsocktype) {
    setsockopt(fd, IPPROTO_TCP, TCP_USER_TIMEOUT, &kUnacknowledgedMs,
               sizeof(int));
    setsockopt(fd, IPPROTO_TCP, TCP_NOTSENT_LOWAT, &kUnsentBytes, sizeof(int));
    AskForBbr(fd);
    return CURL_SOCKOPT_OK;
  }
  static size_t OnReceive(char* data, size_t, size_t size, void* self) {
    return static_cast<Exchange*>(self)->Receive({data, size}) ? size : 0;
  }
  static size_t OnSend(char* out, size_t, size_t room, void* self) {
    Exchange& exchange = *static_cast<Exchange*>(self);
    const size_t size =
        exchange.unsent_.copy(out, std::min(room, exchange.NextPiece()));
    exchange.unsent_.remove_prefix(size);
    return exchange.Pass(size) ? size : CURL_READFUNC_ABORT;
  }
  // libcurl starts again when it finds that a kept connection has closed.
  static int OnRewind(void* self, curl_off_t offset, int) {
    Exchange& exchange = *static_cast<Exchange*>(self);
    exchange.unsent_ = exchange.request_.body.substr(offset);
    return CURL_SEEKFUNC_OK;
  }
  static int OnIdle(void* self, curl_off_t, curl_off_t, curl_off_t,
                    curl_off_t) {
    return static_cast<Exchange*>(self)->Pass(0) ? 0 : 1;
  }

  CURL* const curl_;
  const StoreRequest& request_;
  const std::optional<HttpProxy> proxy_;
  const std::string& ca_bundle_;
  HeaderList headers_{nullptr, curl_slist_free_all};
  HeaderList proxy_headers_{nullptr, curl_slist_free_all};
  absl::string_view unsent_;
  size_t piece_ = kLeastPieceBytes;
  Instant piece_at_ = Clock::Real()->Now();
  std::string& reply_;
  std::string error_;  // The body of a refusal.
  bool receiving_ = false;
  absl::Status ended_;  // Why this side ended the request, if it did.
};

}  // namespace

HttpClient::~HttpClient() {
  for (void* curl : idle_) curl_easy_cleanup(curl);
}

absl::Status HttpClient::Attempt(const StoreRequest& request,
                                 std::string& reply) {
  ASSIGN_OR_RETURN(std::optional<HttpProxy> proxy, StoreProxy());
  CURL* curl = nullptr;
  {
    MutexLock lock(&mu_);
    if (idle_.empty()) idle_.push_back(curl_easy_init());
    curl = idle_.back();
    idle_.pop_back();
  }
  DILOCO_CHECK(curl != nullptr);
  Exchange exchange(curl, request, std::move(proxy), ca_bundle_, reply);
  absl::Status status = exchange.Perform();
  if (exchange.NamesVersion()) saw_versions_ = true;
  curl_easy_reset(curl);
  MutexLock lock(&mu_);
  idle_.push_back(curl);
  return status;
}

absl::StatusOr<std::string> HttpClient::Send(const StoreRequest& request) {
  if (!request.url.starts_with("https://") &&
      !request.url.starts_with("http://"))
    return absl::FailedPreconditionError("a store's URL must be http or https");
  // Only slices have a flow. They never change, so their pieces fit together.
  const bool resumes = request.flow != nullptr && request.body.empty();
  // Google allows one write a second to an object.
  const bool google = absl::StrContains(request.url, "X-Goog-Signature=");
  Backoff backoff({.initial = absl::Milliseconds(google ? 1000 : 200)});
  std::string reply;
  for (int attempt = 1;; ++attempt) {
    const size_t before = reply.size();
    const absl::Status status = Attempt(request, reply);
    if (status.ok()) return reply;
    if (!resumes || reply.size() == request.most) reply.clear();
    if (reply.size() > before) {
      attempt = 1;
      backoff.Reset();
    }
    if (!absl::IsUnavailable(status) || attempt == kStoreAttempts ||
        WaitForShutdown(backoff.Next(Draw(RandomBytes)))) {
      return WithContext(status, WithoutSignature(request.url));
    }
  }
}

absl::StatusOr<std::string> HttpClient::Get(const std::string& url,
                                            uint64_t most, const Flow& flow) {
  return Send({.url = url, .most = most, .flow = flow});
}

absl::Status HttpClient::Create(const std::string& url, absl::string_view bytes,
                                const Flow& flow) {
  // The URL names the headers that its signature covers.
  const std::string only_once =
      absl::StrContains(url.substr(WithoutSignature(url).size()),
                        kGenerationMatch)
          ? absl::StrCat(kGenerationMatch, ": 0")
          : "If-None-Match: *";
  StoreRequest request = {.method = "PUT",
                          .url = url,
                          .body = bytes,
                          .headers = {only_once},
                          .flow = flow};
  // Without TLS, only TCP's weak checksum would protect the bytes.
  if (url.starts_with("http://"))
    request.headers.push_back("Content-MD5: " + ContentMd5(bytes));
  return Send(request).status();
}

std::string ContentMd5(absl::string_view body) {
  std::string md5(16, '\0');
  EVP_Digest(body.data(), body.size(),
             reinterpret_cast<unsigned char*>(md5.data()), nullptr, EVP_md5(),
             nullptr);
  return absl::Base64Escape(md5);
}

}  // namespace diloco
