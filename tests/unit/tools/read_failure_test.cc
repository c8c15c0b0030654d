#include "worker/data/read_failure.h"

#include <random>

#include "common/corpus/recipe.h"
#include "common/hub/hub_failure.h"
#include "common/hub/hub_listing.h"
#include "tests/support/catch.h"

namespace diloco {
namespace {

absl::Status ReplyOfHub(long code, const char* reason = "", bool cdn = false) {
  return StatusOfHubReply(
      {code, reason, true, cdn, absl::Seconds(code == 429 ? 240 : 0)});
}

TEST_CASE("a failed read is awaited, ends the worker or fails its piece") {
  using enum ReadVerdict::Action;
  constexpr int kCouldNotConnect = 7;
  const struct {
    absl::Status status;
    ReadVerdict::Action at_start, later;
  } cases[] = {
      {ReplyOfHub(429), kWait, kWait},
      {ReplyOfHub(503), kWait, kWait},
      {ReplyOfHub(403, "", /*cdn=*/true), kWait, kWait},
      {ReplyOfHub(404, "RevisionNotFound"), kWait, kWait},
      {absl::UnavailableError("the coordinator is away"), kWait, kWait},
      {StatusOfHubConnection(kCouldNotConnect, 0, true, "cut"), kWait, kWait},
      {StatusOfHubConnection(kCouldNotConnect, 0, false, ""), kEndWorker,
       kWait},
      {StatusOfHubConnection(kCouldNotConnect, 407, false, ""), kEndWorker,
       kEndWorker},
      {ReplyOfHub(401), kEndWorker, kEndWorker},
      {ReplyOfHub(403, "GatedRepo"), kEndWorker, kEndWorker},
      {ReplyOfHub(404, "EntryNotFound"), kFailPiece, kFailPiece},
      {absl::DataLossError("the file has changed"), kFailPiece, kFailPiece}};
  for (const auto& [status, at_start, later] : cases) {
    INFO(status.message());
    CHECK(JudgeReadFailure(status, {}, false).action != kEndWorker);
    CHECK(JudgeReadFailure(status, absl::Minutes(1), false).action == at_start);
    CHECK(JudgeReadFailure(status, absl::Hours(24), true).action == later);
  }
  CHECK(JudgeReadFailure(ReplyOfHub(429), {}, true).pause == absl::Minutes(4));
}

TEST_CASE("a text's location names a commit, and a file inside it") {
  const std::string json = LocationsToJson(
      {{"web", "a/b@" + std::string(40, 'c'), "x/", "y/", "y/z"}});
  CHECK(LocationsToJson(ParseLocations(json).value()) == json);
  for (unsigned seed = 0; seed < 2000; ++seed) {
    std::mt19937 random(seed);
    std::string damaged = json;
    damaged[random() % damaged.size()] = static_cast<char>('!' + random() % 32);
    const auto parsed = ParseLocations(damaged);
    if (!parsed.ok()) continue;
    CHECK(IsCommitHash(
        ParseHubName(parsed->at(0).hub).value_or(HubName()).revision));
    CHECK(StaysInside(parsed->at(0).example));
  }
}

}  // namespace
}  // namespace diloco
