#include "coordinator/monitor/webhook.h"

#include <curl/curl.h>

#include <memory>

#include "absl/strings/cord.h"
#include "absl/strings/str_cat.h"
#include "common/hub/curl_trust.h"
#include "common/hub/hub_environment.h"

namespace diloco {
namespace {

constexpr char kRetryAfter[] = "diloco/retry-after";

size_t Discard(char*, size_t size, size_t count, void*) { return size * count; }

}  // namespace

absl::Status PostJson(const std::string& url, const std::string& body) {
  if (!url.starts_with("https://") && !url.starts_with("http://")) {
    return absl::InvalidArgumentError("it must start with https:// or http://");
  }
  const std::unique_ptr<CURL, decltype(&curl_easy_cleanup)> curl(
      curl_easy_init(), curl_easy_cleanup);
  const std::unique_ptr<curl_slist, decltype(&curl_slist_free_all)> headers(
      curl_slist_append(nullptr, "Content-Type: application/json"),
      curl_slist_free_all);
  curl_easy_setopt(curl.get(), CURLOPT_URL, url.c_str());
  curl_easy_setopt(curl.get(), CURLOPT_POSTFIELDS, body.c_str());
  curl_easy_setopt(curl.get(), CURLOPT_HTTPHEADER, headers.get());
  curl_easy_setopt(curl.get(), CURLOPT_WRITEFUNCTION, Discard);
  curl_easy_setopt(curl.get(), CURLOPT_NOSIGNAL, 1L);
  curl_easy_setopt(curl.get(), CURLOPT_TIMEOUT, 10L);
  TrustAuthorities(curl.get(), HubCaBundle());
  const CURLcode result = curl_easy_perform(curl.get());
  if (result != CURLE_OK)
    return absl::UnavailableError(curl_easy_strerror(result));
  long code = 0;
  curl_easy_getinfo(curl.get(), CURLINFO_RESPONSE_CODE, &code);
  curl_off_t retry_after = 0;
  curl_easy_getinfo(curl.get(), CURLINFO_RETRY_AFTER, &retry_after);
  return StatusOfPost(code, absl::Seconds(retry_after));
}

absl::Status StatusOfPost(long http_status, absl::Duration retry_after) {
  if (http_status / 100 == 2) return absl::OkStatus();
  const std::string answer = absl::StrCat("HTTP ", http_status);
  if (http_status < 500 && http_status != 408 && http_status != 429)
    return absl::FailedPreconditionError(answer);
  absl::Status failure = absl::UnavailableError(answer);
  failure.SetPayload(kRetryAfter,
                     absl::Cord(absl::FormatDuration(retry_after)));
  return failure;
}

absl::Duration RetryAfter(const absl::Status& failure) {
  const auto text = failure.GetPayload(kRetryAfter);
  absl::Duration pause;
  return text.has_value() && absl::ParseDuration(std::string(*text), &pause)
             ? pause
             : absl::ZeroDuration();
}

}  // namespace diloco
