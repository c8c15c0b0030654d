// The fragments of a pipelined sync are reported as one round.
#include <vector>

#include "coordinator/core/round_grouper.h"
#include "coordinator/history/run_history.h"
#include "tests/support/catch.h"
#include "tests/unit/monitor/sample_run.h"

namespace diloco {
namespace {

std::vector<size_t> GroupSizes(const std::vector<uint64_t>& rounds) {
  std::vector<size_t> sizes;
  RoundGrouper<int> grouper(
      3, [&](const std::vector<int>& parts) { sizes.push_back(parts.size()); });
  for (const uint64_t round : rounds) grouper.Add(round, 0);
  grouper.Flush();
  return sizes;
}

TEST_CASE("groups of fragments fall into step after any beginning") {
  CHECK(GroupSizes({1, 1, 1, 2, 2, 2}) == std::vector<size_t>{3, 3});
  // The reader has begun in the middle of a sync.
  CHECK(GroupSizes({4, 5, 5, 5, 6}) == std::vector<size_t>{1, 3, 1});
  // A rollback has left the last fragment one round behind.
  CHECK(GroupSizes({1, 1, 2, 2, 1, 3, 3, 2}) == std::vector<size_t>{2, 3, 3});
}

TEST_CASE("a whole round is one point and one event, also after a restart") {
  RunCreated created = SampleCreation(3);
  created.whole_rounds = true;
  RunHistory history;
  history.Add(created, 0);
  for (uint64_t round = 1; round <= 2; ++round) {
    for (const uint32_t fragment : {0, 2, 1}) {
      std::vector<Fact> facts =
          SampleRound(round, 3, fragment, fragment == 0 ? 1 : 2);
      std::get<RoundClosed>(facts[1]).missing = {"b"};
      for (const Fact& fact : facts)
        history.Add(fact, 10.0 * static_cast<double>(round));
      history =
          RunHistory::FromJson(nlohmann::json::parse(history.ToJson().dump()));
    }
  }
  REQUIRE(history.points().size() == 3);
  CHECK(history.points()[1].version == 3);
  CHECK(history.points()[2].version == 6);
  CHECK(history.points()[2].round == 2);
  CHECK(history.points()[2].norm == 3);
  CHECK(history.points()[2].seconds == 10);
  REQUIRE(history.events().size() == 2);
  CHECK(history.events()[1].text == "Round 2 closed without b");
}

}  // namespace
}  // namespace diloco
