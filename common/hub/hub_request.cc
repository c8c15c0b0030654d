#include "common/hub/hub_request.h"

#include <curl/curl.h>

#include <algorithm>
#include <array>
#include <memory>
#include <utility>

#include "absl/functional/function_ref.h"
#include "absl/strings/ascii.h"
#include "absl/strings/match.h"
#include "absl/strings/numbers.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_split.h"
#include "absl/strings/strip.h"
#include "common/base/logging.h"
#include "common/base/shutdown.h"
#include "common/base/status_macros.h"
#include "common/base/version.h"
#include "common/hub/curl_trust.h"
#include "common/hub/hub_environment.h"
#include "common/hub/hub_failure.h"
#include "common/security/http_proxy.h"

namespace diloco {
namespace {

constexpr long kHttpOk = 200;
constexpr long kHttpPartial = 206;
constexpr long kHttpTooManyRequests = 429;
constexpr uint64_t kMaxPageBytes = 64 << 20;
constexpr uint64_t kLongestRange = uint64_t{16} << 30;

// Retries in a row without progress. A server that answers gets as many as from
// huggingface_hub. A host without a network should not wait that long.
constexpr int kRetriesOfReply = 5;
constexpr int kRetriesOfConnection = 2;
constexpr absl::Duration kLongestBackoff = absl::Seconds(8);
// The hub counts requests in windows of five minutes.
constexpr absl::Duration kLongestWait = absl::Minutes(10);

thread_local const std::atomic<bool>* interrupt_flag = nullptr;

bool IsInterrupted() {
  return ShutdownRequested() || (interrupt_flag != nullptr && *interrupt_flag);
}

// The handle keeps its connections open for the thread's next request.
CURL* HandleOfThread() {
  thread_local const std::unique_ptr<CURL, void (*)(CURL*)> curl(
      curl_easy_init(), curl_easy_cleanup);
  DILOCO_CHECK(curl != nullptr);
  return curl.get();
}

// A thread has one request at a time.
class Request {
 public:
  explicit Request(const std::string& url) {
    Set(CURLOPT_URL, url.c_str());
    wants_data_ = !url.starts_with(HubEndpoint() + "/api/") &&
                  !absl::StrContains(url, ".htm");
    reply_.dataset = url.starts_with(HubEndpoint() + "/datasets/") ||
                     url.starts_with(HubEndpoint() + "/api/datasets/");
    Set(CURLOPT_DEFAULT_PROTOCOL, "https");
    Set(CURLOPT_USERAGENT, absl::StrCat("diloco/", BuildVersion()).c_str());
    Set(CURLOPT_FOLLOWLOCATION, 1L);
    Set(CURLOPT_MAXREDIRS, 10L);
    Set(CURLOPT_NOSIGNAL, 1L);
    Set(CURLOPT_CONNECTTIMEOUT, HubTimeoutSeconds());
    Set(CURLOPT_LOW_SPEED_TIME, HubTimeoutSeconds());
    Set(CURLOPT_LOW_SPEED_LIMIT, 1L);
    Set(CURLOPT_ERRORBUFFER, error_.data());
    Set(CURLOPT_HEADERFUNCTION, &OnHeader);
    Set(CURLOPT_HEADERDATA, this);
    Set(CURLOPT_XFERINFOFUNCTION, &OnTick);
    Set(CURLOPT_NOPROGRESS, 0L);
    TrustAuthorities(curl_.get(), HubCaBundle());
    if (const std::string token = HubToken();
        !token.empty() && url.starts_with(HubEndpoint() + "/")) {
      Set(CURLOPT_HTTPAUTH, CURLAUTH_BEARER);
      Set(CURLOPT_XOAUTH2_BEARER, token.c_str());
    }
  }

  absl::Status Head() {
    Set(CURLOPT_NOBODY, 1L);
    absl::Status status = Perform();
    if (IsWebPage() && !headers_.contains("etag")) status = WebPageInstead();
    // The redirect describes a large file; its signed URL may allow only GET.
    return headers_.contains("x-linked-size") ? absl::OkStatus() : status;
  }

  absl::Status Get(uint64_t offset, HubSink sink, uint64_t most = 0) {
    offset_ = offset;
    sink_ = std::move(sink);
    std::string range = absl::StrCat(offset, "-");
    if (most > 0) absl::StrAppend(&range, offset + most - 1);
    if (offset > 0 || most > 0) Set(CURLOPT_RANGE, range.c_str());
    Set(CURLOPT_WRITEFUNCTION, &OnBody);
    Set(CURLOPT_WRITEDATA, this);
    return Perform();
  }

  const HubHeaders& headers() const { return headers_; }
  // The URL after any redirects.
  std::string LastUrl() const {
    const char* url = nullptr;
    curl_easy_getinfo(curl_.get(), CURLINFO_EFFECTIVE_URL, &url);
    return url == nullptr ? "" : url;
  }
  // Whether a whole response arrived, with any status.
  bool answered() const { return reply_.code != 0; }
  bool refused() const {
    return reply_.code / 100 == 4 && reply_.code != kHttpTooManyRequests;
  }

 private:
  // Reads the wait from Retry-After, or from the t of
  // `RateLimit: "api";r=0;t=55`.
  absl::Duration WaitAskedFor() {
    curl_off_t seconds = 0;
    curl_easy_getinfo(curl_.get(), CURLINFO_RETRY_AFTER, &seconds);
    if (seconds <= 0 && Code() == kHttpTooManyRequests) {
      for (absl::string_view part :
           absl::StrSplit(headers_["ratelimit"], absl::ByAnyChar(";, "))) {
        curl_off_t reset = 0;
        if (absl::ConsumePrefix(&part, "t=") &&
            absl::SimpleAtoi(part, &reset)) {
          seconds = std::max(seconds, reset);
        }
      }
    }
    return absl::Seconds(seconds);
  }

  template <typename Value>
  void Set(CURLoption option, Value value) {
    curl_easy_setopt(curl_.get(), option, value);
  }

  long Code(CURLINFO which = CURLINFO_RESPONSE_CODE) const {
    long code = 0;
    curl_easy_getinfo(curl_.get(), which, &code);
    return code;
  }

  bool IsWebPage() {
    return wants_data_ && Code() == kHttpOk &&
           headers_["content-type"].starts_with("text/html");
  }

  // libcurl itself follows https_proxy and no_proxy.
  absl::Status ChooseProxy() {
    if (HubHasOwnProxy()) return absl::OkStatus();
    const auto chosen = ProxyInUseOrDefault();
    RETURN_IF_ERROR(WithContext(chosen.status(), kProxyVariable));
    const std::optional<HttpProxy>& proxy = *chosen;
    if (!proxy.has_value()) return absl::OkStatus();
    Set(CURLOPT_PROXY, proxy->address.c_str());
    Set(CURLOPT_HTTPPROXYTUNNEL, 1L);
    if (proxy->authorization.empty()) return absl::OkStatus();
    proxy_login_.reset(curl_slist_append(
        nullptr,
        absl::StrCat(kProxyAuthorization, ": ", proxy->authorization).c_str()));
    Set(CURLOPT_PROXYHEADER, proxy_login_.get());
    return absl::OkStatus();
  }

  absl::Status Perform() {
    RETURN_IF_ERROR(ChooseProxy());
    const CURLcode result = curl_easy_perform(curl_.get());
    if (!written_.ok()) return written_;
    if (result != CURLE_OK) {
      return StatusOfHubConnection(
          result, Code(CURLINFO_HTTP_CONNECTCODE),
          /*connected=*/Code() >= kHttpOk && !headers_.contains("location"),
          error_[0] != '\0' ? error_.data() : curl_easy_strerror(result));
    }
    const std::string url = LastUrl();
    reply_.code = Code();
    reply_.reason = headers_["x-error-code"];
    reply_.from_cdn = !absl::StrContains(url, "/resolve/") &&
                      !absl::StrContains(url, "/api/");
    reply_.asked_wait = WaitAskedFor();
    return StatusOfHubReply(reply_);
  }

  static int OnTick(void*, curl_off_t, curl_off_t, curl_off_t, curl_off_t) {
    return IsInterrupted() ? 1 : 0;
  }

  static size_t OnHeader(char* data, size_t, size_t size, void* self) {
    HubHeaders& headers = static_cast<Request*>(self)->headers_;
    const std::string line(data, size);
    if (line.starts_with("HTTP/")) {
      std::erase_if(headers, [](const auto& header) {
        return !header.first.starts_with("x-");
      });
    } else if (const size_t colon = line.find(':');
               colon != std::string::npos) {
      headers.emplace(absl::AsciiStrToLower(line.substr(0, colon)),
                      absl::StripAsciiWhitespace(line.substr(colon + 1)));
    }
    return size;
  }

  static size_t OnBody(char* data, size_t, size_t size, void* self) {
    Request& request = *static_cast<Request*>(self);
    const long code = request.Code();
    if (code != kHttpOk && code != kHttpPartial) return size;
    if (request.received_ == 0 && request.IsWebPage() &&
        absl::StartsWith(
            absl::StripLeadingAsciiWhitespace(absl::string_view(data, size)),
            "<")) {
      request.written_ = WebPageInstead();
      return 0;
    }
    const uint64_t start = code == kHttpPartial ? request.offset_ : 0;
    request.written_ = request.sink_(start + request.received_, {data, size});
    request.received_ += size;
    return request.written_.ok() ? size : 0;
  }

  bool wants_data_ = false;  // A file that is not itself a web page.
  HubReply reply_;
  std::array<char, CURL_ERROR_SIZE> error_{};
  HubHeaders headers_;
  HubSink sink_;
  absl::Status written_;
  uint64_t offset_ = 0;
  uint64_t received_ = 0;
  std::unique_ptr<curl_slist, void (*)(curl_slist*)> proxy_login_{
      nullptr, curl_slist_free_all};
  const std::unique_ptr<CURL, void (*)(CURL*)> curl_{HandleOfThread(),
                                                     curl_easy_reset};
};

// Sends a request until it succeeds. `send` advances `have` as data arrives,
// which makes the next failure the first again.
absl::StatusOr<HubHeaders> SendWithRetries(
    const std::string& path, HubPatience patience,
    absl::FunctionRef<absl::Status(Request&, uint64_t& have)> send,
    uint64_t have = 0) {
  if (HubIsOffline()) {
    return WithHubFailure(
        absl::InvalidArgumentError(absl::StrCat(
            "not found on disk or in the cache ", HubCacheDir(),
            ", and offline mode is on; unset HF_HUB_OFFLINE to download it")),
        {HubFailure::kRefused});
  }
  absl::Duration waited;
  for (int retries = 0;; ++retries) {
    Request request(HubEndpoint() + path);
    const uint64_t before = have;
    absl::Status status = send(request, have);
    if (status.ok()) return request.headers();
    if (!absl::IsUnavailable(status)) return status;
    if (interrupt_flag != nullptr && have == before) return status;
    if (patience == HubPatience::kAskOnce) {
      return absl::DeadlineExceededError(status.message());
    }
    if (have > before) {
      retries = 0;
      waited = absl::ZeroDuration();
    }
    const bool answered = request.answered();
    const absl::Duration first = absl::Milliseconds(answered ? 1000 : 500);
    const absl::Duration pause =
        std::max(HubFailureOf(status).value_or(HubFailure()).asked_wait,
                 std::min(first * (1 << retries), kLongestBackoff));
    waited += pause;
    if (retries >= (answered ? kRetriesOfReply : kRetriesOfConnection) ||
        waited > kLongestWait) {
      return absl::DeadlineExceededError(absl::StrCat(
          status.message(), "; run the command again",
          pause > kLongestBackoff ? " in " + absl::FormatDuration(pause) : "",
          have > 0 ? " to resume" : ""));
    }
    if (answered) {
      DILOCO_LOG(WARNING) << status.message() << "; trying again in "
                          << absl::FormatDuration(pause);
    }
    if (WaitForHubInterrupt(pause)) {
      return absl::CancelledError("the download was interrupted");
    }
  }
}

}  // namespace

absl::StatusOr<HubHeaders> HubHead(const std::string& path) {
  return SendWithRetries(
      path, HubPatience::kWait,
      [](Request& request, uint64_t&) { return request.Head(); });
}

absl::StatusOr<HubPage> HubGetPage(const std::string& path,
                                   HubPatience patience) {
  HubPage page;
  const HubSink append = [&page](uint64_t at, absl::string_view bytes) {
    absl::StrAppend(&page.body, bytes);
    return at <= kMaxPageBytes ? absl::OkStatus()
                               : absl::FailedPreconditionError(
                                     "the hub's listing is longer than 64 MiB");
  };
  ASSIGN_OR_RETURN(
      page.headers,
      SendWithRetries(path, patience, [&](Request& request, uint64_t&) {
        page.body.clear();
        return request.Get(0, append);
      }));
  return page;
}

absl::Status HubGet(const std::string& path, uint64_t offset, uint64_t size,
                    const HubSink& sink) {
  const bool bounded = size > kLongestRange;
  const auto resume = [&](Request& request, uint64_t& have) {
    const HubSink advance = [&](uint64_t at, absl::string_view bytes) {
      offset = have = std::max(have, at + bytes.size());
      return sink(at, bytes);
    };
    return request.Get(have, advance, bounded ? kLongestRange : 0);
  };
  for (;;) {
    const uint64_t before = offset;
    RETURN_IF_ERROR(
        SendWithRetries(path, HubPatience::kWait, resume, offset).status());
    // The caller's checksum finds a file that has ended early.
    if (!bounded || offset >= size || offset == before) return absl::OkStatus();
  }
}

absl::Status HubGetRange(const std::string& path, uint64_t offset,
                         uint64_t bytes, HubRedirect& redirect,
                         std::string& range) {
  // A server that ignores ranges sends what lies before and after, too.
  const HubSink keep = [&](uint64_t at, absl::string_view more) {
    if (range.size() == bytes) return absl::OutOfRangeError("enough");
    more.remove_prefix(
        std::min<uint64_t>(offset + range.size() - at, more.size()));
    absl::StrAppend(&range, more.substr(0, bytes - range.size()));
    return absl::OkStatus();
  };
  const auto resume = [&](Request& request, uint64_t& have) {
    const absl::Status status = request.Get(offset + have, keep, bytes - have);
    have = range.size();
    return have == bytes ? absl::OkStatus() : status;
  };
  // Asks for the address without naming a range, as huggingface_hub does.
  const auto locate = [&](Request& request, uint64_t&) {
    RETURN_IF_ERROR(request.Head());
    const std::string url = request.LastUrl();
    const bool is_http =
        url.starts_with("https://") || url.starts_with("http://");
    redirect = {path,
                is_http && !url.ends_with(HubEndpoint() + path) ? url : ""};
    return absl::OkStatus();
  };
  if (redirect.path != path || !redirect.url.has_value())
    RETURN_IF_ERROR(SendWithRetries(path, HubPatience::kWait, locate).status());
  uint64_t have = range.size();
  if (const std::string url = redirect.url.value_or(""); !url.empty()) {
    const uint64_t before = have;
    Request direct(url);
    if (resume(direct, have).ok() && have == bytes) {
      redirect.has_worked = true;
      return absl::OkStatus();
    }
    // A whole reply that is too short is not the file.
    if (direct.answered()) range.resize(have = before);
    // An address that has worked has expired. Another is of no use.
    if (direct.refused())
      redirect = redirect.has_worked ? HubRedirect() : HubRedirect{path, ""};
  }
  absl::Status sent =
      SendWithRetries(path, HubPatience::kWait, resume, have).status();
  if (!sent.ok()) redirect = {};
  if (!sent.ok() || range.size() == bytes) return sent;
  return absl::DataLossError("the file is shorter than the hub has listed it");
}

void LeaveHubRetriesToCaller(const std::atomic<bool>* interrupt) {
  interrupt_flag = interrupt;
}

bool WaitForHubInterrupt(absl::Duration timeout) {
  constexpr absl::Duration kLook = absl::Milliseconds(100);
  for (; !IsInterrupted() && timeout > absl::ZeroDuration(); timeout -= kLook)
    WaitForShutdown(std::min(timeout, kLook));
  return IsInterrupted();
}

}  // namespace diloco
