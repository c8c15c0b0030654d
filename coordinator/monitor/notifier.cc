#include "coordinator/monitor/notifier.h"

#include <algorithm>

#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_replace.h"
#include "common/base/failing_jobs.h"
#include "common/base/logging.h"
#include "coordinator/history/notable_event.h"
#include "coordinator/monitor/webhook.h"
#include "nlohmann/json.hpp"

namespace diloco {
namespace {

constexpr absl::Duration kBetweenPosts = absl::Minutes(1);
constexpr absl::Duration kLongestRetry = absl::Minutes(5);
constexpr size_t kMostFindingsInText = 5;
constexpr char kHealthy[] = "healthy";

std::string StateOf(const StatusReport& status) {
  if (status.phase == RunPhase::kFinished) return "finished";
  if (status.phase == RunPhase::kPaused) return "paused";
  return std::ranges::all_of(status.health, &HealthFinding::is_advice)
             ? kHealthy
             : "unhealthy";
}

// Leaves out the figures, which change with every round.
std::string NewsOf(const StatusReport& status) {
  std::string news = StateOf(status);
  for (const HealthFinding& finding : status.health) {
    // Waiting costs only time.
    if (finding.kind == HealthFinding::kWaiting) continue;
    absl::StrAppend(&news, " ", HealthFinding::kNames[finding.kind],
                    finding.worker);
  }
  return news;
}

std::string BodyOf(const StatusReport& status) {
  const std::string state = StateOf(status);
  std::string text = absl::StrCat(
      "Run ", status.run, state == "finished" ? " has " : " is ", state);
  const std::string reason = WithoutPhase(status.phase_reason, state);
  if ((state == "finished" || state == "paused") && !reason.empty())
    absl::StrAppend(&text, ": ", reason);
  nlohmann::json findings = nlohmann::json::array();
  for (const HealthFinding& finding : status.health) {
    if (findings.size() < kMostFindingsInText &&
        !absl::StrContains(text, finding.text))
      absl::StrAppend(&text, "\n", finding.text);
    findings.push_back({{"kind", HealthFinding::kNames[finding.kind]},
                        {"worker", finding.worker},
                        {"text", finding.text}});
  }
  // Slack reads these characters as links and mentions.
  absl::StrReplaceAll({{"&", "&amp;"}, {"<", "&lt;"}, {">", "&gt;"}}, &text);
  const nlohmann::json body = {{"text", text},
                               {"run", status.run},
                               {"state", state},
                               {"findings", findings}};
  return body.dump(-1, ' ', false, nlohmann::json::error_handler_t::replace);
}

}  // namespace

void Notifier::Observe(StatusReport status, Instant now) {
  // A post that arrives has ended this failure.
  static constexpr char kNotifyJob[] = "post to notify.url";
  std::erase_if(status.health, [](const HealthFinding& finding) {
    return finding.kind == HealthFinding::kFailingJob &&
           absl::StrContains(finding.text, kNotifyJob);
  });
  const std::string news = NewsOf(status);
  const bool finished = status.phase == RunPhase::kFinished;
  // Serving a finished run again is no news.
  if (!told_.has_value()) told_ = finished ? news : kHealthy;
  const bool failing = retry_in_ > absl::ZeroDuration();
  if (news == told_ && failing) NoteJob(kNotifyJob, absl::OkStatus());
  if (news == told_ || (now < next_post_ && (failing || !finished))) return;
  const absl::Status posted = post_(BodyOf(status));
  NoteJob(kNotifyJob, posted, absl::IsUnavailable(posted) ? 3 : 1);
  if (!absl::IsUnavailable(posted)) {
    if (!posted.ok()) {
      DILOCO_LOG(WARNING) << "notify.url refused a message, which is dropped; "
                             "check the URL: "
                          << posted.message();
    }
    told_ = news;
    retry_in_ = absl::ZeroDuration();
    next_post_ = now + kBetweenPosts;
    return;
  }
  if (!failing) {
    DILOCO_LOG(WARNING)
        << "failed to post to notify.url, and will keep trying: "
        << posted.message();
  }
  retry_in_ = std::clamp(2 * retry_in_, absl::Seconds(1), kLongestRetry);
  next_post_ = now + std::clamp(RetryAfter(posted), retry_in_, absl::Hours(1));
}

}  // namespace diloco
