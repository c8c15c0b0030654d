#include "common/hub/hub_failure.h"

#include <curl/curl.h>

#include <utility>

#include "absl/strings/cord.h"
#include "absl/strings/str_cat.h"
#include "common/base/utf8.h"
#include "common/hub/hub_environment.h"

namespace diloco {
namespace {

constexpr char kHubFailureKey[] = "diloco/hub-failure";
constexpr char kProxyRefuses[] =
    "the proxy refuses the connection to the hub; check the login in "
    "DILOCO_PROXY or https_proxy, and have it admit huggingface.co and the "
    "hosts below hf.co, or exempt them with no_proxy";

absl::Status Refused(absl::Status status) {
  return WithHubFailure(std::move(status), {HubFailure::kRefused});
}

}  // namespace

absl::Status WithHubFailure(absl::Status status, HubFailure failure) {
  status.SetPayload(kHubFailureKey,
                    absl::Cord(static_cast<char>(failure.cause) +
                               absl::FormatDuration(failure.asked_wait)));
  return status;
}

std::optional<HubFailure> HubFailureOf(const absl::Status& status) {
  const std::string text(
      status.GetPayload(kHubFailureKey).value_or(absl::Cord()));
  absl::Duration wait;
  if (text.empty() || !absl::ParseDuration(text.substr(1), &wait))
    return std::nullopt;
  return HubFailure{static_cast<HubFailure::Cause>(text[0]), wait};
}

absl::Status StatusOfHubReply(const HubReply& reply) {
  const long code = reply.code;
  if (code == 200 || code == 206) return absl::OkStatus();
  const std::string kind = reply.dataset ? "dataset" : "model";
  const std::string access =
      HubToken().empty() ? "set HF_TOKEN"
                         : "check that your token (HF_TOKEN) has access";
  if (reply.reason == "GatedRepo") {
    return Refused(absl::InvalidArgumentError(absl::StrCat(
        "the ", kind, " is gated; accept its terms on its hub page and ",
        access)));
  }
  if (reply.reason == "RevisionNotFound") {
    return WithHubFailure(
        absl::InvalidArgumentError("the " + kind + " has no such revision"),
        {HubFailure::kGone});
  }
  if (reply.reason == "EntryNotFound")
    return absl::NotFoundError("the " + kind + " has no such file");
  if (code == 407) return Refused(absl::FailedPreconditionError(kProxyRefuses));
  // The hub redirects to its CDN only after it has granted access.
  const bool denied = code == 401 || code == 403 || code == 404;
  if (denied && !reply.from_cdn) {
    return Refused(absl::InvalidArgumentError(absl::StrCat(
        "not found on disk or on the hub (HTTP ", code,
        "); check the name, or for a private ", kind, " ", access)));
  }
  std::string answer =
      absl::StrCat(reply.from_cdn ? "the hub's CDN" : "the hub",
                   " answered with HTTP ", code);
  if (code == 429) {
    answer += HubToken().empty()
                  ? " (too many requests; set HF_TOKEN for a higher limit)"
                  : " (too many requests)";
  }
  return WithHubFailure(denied || code == 408 || code == 429 || code >= 500
                            ? absl::UnavailableError(answer)
                            : absl::FailedPreconditionError(answer),
                        {HubFailure::kOutage, reply.asked_wait});
}

absl::Status StatusOfHubConnection(int result, long tunnel, bool connected,
                                   const std::string& detail) {
  if (tunnel == 403 || tunnel == 407)
    return Refused(absl::UnavailableError(kProxyRefuses));
  const std::string failed =
      "the connection to the hub failed: " + Printable(detail);
  switch (result) {
    case CURLE_ABORTED_BY_CALLBACK:
      return absl::CancelledError("the download was interrupted");
    case CURLE_PEER_FAILED_VERIFICATION:
    case CURLE_SSL_CACERT_BADFILE:
      return Refused(absl::FailedPreconditionError(
          failed + "; name the certificates to trust in SSL_CERT_FILE"));
    case CURLE_URL_MALFORMAT:
    case CURLE_UNSUPPORTED_PROTOCOL:
      return Refused(
          absl::FailedPreconditionError(failed + "; check HF_ENDPOINT"));
    default:
      return WithHubFailure(
          absl::UnavailableError(failed),
          {connected ? HubFailure::kOutage : HubFailure::kUnreachable});
  }
}

absl::Status WebPageInstead() {
  return Refused(absl::FailedPreconditionError(
      "a web page came instead of the file; check HF_ENDPOINT, and have your "
      "proxy or filter admit "
      "huggingface.co and the hosts below hf.co"));
}

}  // namespace diloco
