// Follows the worked timeline of coordinator/core/README.md.
#include "tests/support/catch.h"
#include "tests/unit/core/core_run.h"

namespace diloco {
namespace {

TEST_CASE("the worked timeline of the design notes") {
  const Names all = {"a", "b", "c"};
  CoreRun run;
  run.policy.interval = 20;
  run.policy.quorum = 1;
  run.policy.grace = absl::Seconds(2);
  run.policy.wait_for = 3;
  run.soft.workers["a"].step_seconds = 1;
  run.soft.workers["b"].step_seconds = 1.2;
  run.soft.workers["c"].step_seconds = 2;
  for (const std::string& name : all) run.Join(name);
  const Instant opened = run.now;
  const auto wait_until = [&](double seconds) {
    while (run.now < opened + absl::Seconds(seconds))
      run.Pass(absl::Milliseconds(500), all);
  };
  CHECK(run.open_round().reason ==
        "3 workers, 20 steps each, c 10, which fit; deadline 36 s: 1.5 x the "
        "slowest predicted finish of 24 s");
  wait_until(20);
  run.Deliver("a");
  run.Deliver("c");
  wait_until(24);
  CHECK(run.Count<UpdatesRequested>() == 0);
  wait_until(24.5);
  REQUIRE(run.Count<UpdatesRequested>() == 1);
  CHECK(run.LastFact<UpdatesRequested>()->workers == Names{"b"});
  wait_until(29);
  REQUIRE(run.open());

  SECTION("b answers the last call") {
    run.Deliver("b", 1500);
    CHECK(run.closed().reason == "3 of 3 updates in");
  }
  SECTION("b does not") {
    wait_until(29.5);
    CHECK(run.closed().reason ==
          "quorum and grace, 2 of 3 updates in; missing: b (still at work)");
    run.Fold();
    CHECK(run.open_round().leases.at("b").steps == 20);
    CHECK(run.open_round().leases.at("b").carried_tokens == 2000);
  }
}

}  // namespace
}  // namespace diloco
