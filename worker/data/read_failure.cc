#include "worker/data/read_failure.h"

#include <algorithm>

#include "absl/strings/str_cat.h"
#include "common/hub/hub_failure.h"

namespace diloco {
namespace {

constexpr absl::Duration kFirstRefusal = absl::Seconds(3);
constexpr absl::Duration kFaultOfSite = absl::Minutes(1);
// The hub counts requests in windows of five minutes. A much longer wait that
// it asks for is only a guess.
constexpr absl::Duration kLongestAskedWait = absl::Minutes(10);

}  // namespace

bool IsDamage(const absl::Status& status) {
  return !HubFailureOf(status).has_value() &&
         (absl::IsInvalidArgument(status) || absl::IsDataLoss(status) ||
          absl::IsNotFound(status) || absl::IsOutOfRange(status));
}

ReadVerdict JudgeReadFailure(const absl::Status& status, absl::Duration failing,
                             bool has_worked) {
  if (IsDamage(status)) return {ReadVerdict::kFailPiece, status};
  const HubFailure hub = HubFailureOf(status).value_or(HubFailure());
  const auto with = [&](const char* remedy) {
    return absl::UnavailableError(absl::StrCat(status.message(), remedy));
  };
  if (hub.cause == HubFailure::kRefused &&
      failing >= (has_worked ? kFaultOfSite : kFirstRefusal))
    return {
        ReadVerdict::kEndWorker,
        has_worked ? with("") : absl::InvalidArgumentError(status.message())};
  absl::Duration pause =
      std::clamp(failing / 2, absl::Milliseconds(500), absl::Seconds(16));
  if (hub.asked_wait <= kLongestAskedWait)
    pause = std::max(pause, hub.asked_wait);
  if (hub.cause == HubFailure::kUnreachable && !has_worked) {
    return {
        failing >= kFaultOfSite ? ReadVerdict::kEndWorker : ReadVerdict::kWait,
        with(". This site must reach huggingface.co and the hosts below hf.co: "
             "set "
             "DILOCO_PROXY or https_proxy, or let data.text name a copy on the "
             "coordinator"),
        pause};
  }
  return {ReadVerdict::kWait,
          with(hub.cause == HubFailure::kGone
                   ? ". Let data.text name the same files at another @REVISION "
                     "or in a local copy, "
                     "and restart the coordinator"
                   : ""),
          pause};
}

}  // namespace diloco
