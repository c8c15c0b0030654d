#include "coordinator/monitor/notifier.h"

#include "coordinator/monitor/webhook.h"
#include "nlohmann/json.hpp"
#include "tests/support/catch.h"

namespace diloco {
namespace {

struct NotifierCase {
  // Returns the number of posts so far, failed ones included.
  size_t At(int seconds) {
    notifier.Observe(status, absl::Seconds(seconds));
    return posts.size();
  }

  StatusReport status;
  absl::Status answer;
  std::vector<nlohmann::json> posts;
  Notifier notifier{[this](const std::string& body) {
    posts.push_back(nlohmann::json::parse(body));
    return answer;
  }};
};

TEST_CASE_METHOD(NotifierCase, "only news is posted, and once a minute") {
  CHECK(At(0) == 0);
  status.health = {{HealthFinding::kWaiting, "", "workers wait"}};
  CHECK(At(0) == 0);
  status.health = {{HealthFinding::kOddWorker, "w", "<!channel> \xff"}};
  REQUIRE(At(1) == 1);
  CHECK(posts[0]["state"] == "unhealthy");
  CHECK(posts[0]["text"].get<std::string>().find('<') == std::string::npos);
  status.health[0].text = "other figures";
  CHECK(At(100) == 1);
  status.health.clear();
  CHECK(At(101) == 2);
  status.phase = RunPhase::kPaused;
  CHECK(At(160) == 2);
  CHECK(At(161) == 3);
  status.phase = RunPhase::kFinished;
  REQUIRE(At(162) == 4);
  CHECK(posts[3]["state"] == "finished");
}

TEST_CASE_METHOD(NotifierCase, "a failed post is repeated ever more slowly") {
  At(0);
  status.phase = RunPhase::kFinished;
  answer = absl::UnavailableError("HTTP 500");
  for (int second = 1; second < 32; ++second) At(second);
  CHECK(posts.size() == 5);
  answer = absl::OkStatus();
  CHECK(At(32) == 6);
  CHECK(At(1000) == 6);
}

TEST_CASE_METHOD(NotifierCase, "a post obeys Retry-After and a refusal") {
  At(0);
  status.phase = RunPhase::kFinished;
  answer = StatusOfPost(429, absl::Seconds(30));
  CHECK(At(1) == 1);
  CHECK(At(30) == 1);
  answer = StatusOfPost(404, absl::ZeroDuration());
  CHECK(At(31) == 2);
  CHECK(At(1000) == 2);
}

TEST_CASE_METHOD(NotifierCase, "a run that had finished before is no news") {
  status.phase = RunPhase::kFinished;
  CHECK(At(0) == 0);
}

}  // namespace
}  // namespace diloco
