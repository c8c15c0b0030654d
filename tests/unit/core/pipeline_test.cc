// What the core makes of fragments that are all due at the same step.
#include "absl/strings/match.h"
#include "tests/support/catch.h"
#include "tests/unit/core/core_run.h"

namespace diloco {
namespace {

TEST_CASE("a pipelined sync has one upload time and one line in the log") {
  CoreRun run(3, /*whole_rounds=*/true);
  run.Join("a");
  run.Join("b");
  CHECK(ViewFor(run.policy, run.state, run.soft, "", run.now).notice ==
        "round 1 waits for a and b");
  // The uploads begin together, and one ends every two seconds.
  for (uint32_t f = 0; f < 3; ++f) {
    run.now += absl::Seconds(2);
    UpdateVerifiedEvent update = run.Verified("a", run.Value("a", 0, f), f);
    update.upload_seconds = 2.0 * (f + 1);
    run.Do(update);
    CHECK(run.soft.workers["a"].upload_seconds == 6);
    CHECK(absl::StartsWith(run.Deliver("b", 0, f).reason, "round 1 closed") ==
          (f == 2));
  }
}

TEST_CASE("the fragments of a whole round open together, even around a pause") {
  CoreRun run(2, /*whole_rounds=*/true);
  run.Join("a");
  run.Join("b");
  for (const uint32_t fragment : {0, 1}) {
    run.Deliver("a", 0, fragment);
    run.Deliver("b", 0, fragment);
  }
  run.Fold(0);
  CHECK_FALSE(run.state.fragments[0].open.has_value());
  run.Do(PauseEvent{true, "lunch"});
  run.Fold(1);
  run.Do(PauseEvent{false, ""});
  for (const FragmentState& fragment : run.state.fragments) {
    CHECK(fragment.open.has_value());
    CHECK(fragment.last_round == 2);
  }
}

}  // namespace
}  // namespace diloco
