#include "coordinator/core/overlap.h"

#include "tests/support/catch.h"
#include "tests/unit/core/core_run.h"

namespace diloco {
namespace {

// Two workers take 100 steps of a second in each round.
struct OverlapRun : CoreRun {
  OverlapRun() {
    policy.overlap_auto = true;
    policy.interval = 100;
    policy.train_tokens = 10'000'000;
    policy.lease = absl::Hours(1);
    policy.deadline = absl::Hours(1);
    Join("a");
    Join("b");
  }

  // Returns the overlap after rounds in which `a` waits for `b`.
  uint32_t After(int rounds, double sync, double wait = 0) {
    for (int i = 0; i < rounds; ++i) {
      const uint64_t number = round();
      Deliver("a");
      Pass(absl::Seconds(wait), {"a", "b"});
      Deliver("b");
      Fold();
      Do(BeatEvent{.worker = "a",
                   .step_seconds = 1,
                   .sync_round = number,
                   .sync_seconds = sync + wait});
      Do(BeatEvent{.worker = "b",
                   .step_seconds = 1,
                   .sync_round = number,
                   .sync_seconds = sync});
    }
    return View("a").leases.at(0).overlap;
  }
};

TEST_CASE("the overlap follows a link that changes") {
  OverlapRun run;
  CHECK(run.After(4, 4) == 0);
  CHECK(run.After(3, 40) == 46);
  CHECK(run.After(3, 500) == 90);
  CHECK(run.After(3, 20) == 23);
  CHECK(run.After(3, 4) == 5);
  CHECK(run.After(3, 2) == 0);
}

TEST_CASE("noise, one slow sync and a restart leave the overlap alone") {
  OverlapRun run;
  REQUIRE(run.After(3, 40) == 46);
  for (const double sync : {45, 33, 44, 44, 300, 35, 32, 1, 40})
    CHECK(run.After(1, sync) == 46);
  run.soft = StartSoft(run.state, run.now);
  CHECK(run.After(1, 40) == 46);
}

TEST_CASE("the wait for a slower worker is not overlapped") {
  OverlapRun run;
  CHECK(run.After(4, 1, /*wait=*/50) == 0);
  CHECK(run.After(4, 20, /*wait=*/50) == 23);
}

TEST_CASE("an overlap fits into the run's short last round") {
  OverlapRun run;
  run.policy.train_tokens = 410 * 2 * run.policy.batch_tokens;
  CHECK(run.After(2, 40) == 46);
  CHECK(run.After(1, 40) == 9);
  CHECK(run.After(1, 40) == 0);
}

TEST_CASE("an update may include the overlaps of the rounds that it missed") {
  const int missed = GENERATE(0, 1, 2, 3);
  const bool carries = GENERATE(false, true);
  CAPTURE(missed, carries);
  OverlapRun run;
  run.policy.late = carries ? LatePolicy::kCarry : LatePolicy::kReject;
  REQUIRE(run.After(3, 40) == 46);
  const auto lease = [&run] {
    return run.state.fragments[0].open.value().leases.at("a");
  };
  uint64_t overlaps = 0;
  for (int i = 0; i < missed; ++i) {
    REQUIRE(lease().overlap > 0);
    if (carries) overlaps += lease().overlap;
    run.Deliver("b");
    run.Pass(absl::Minutes(31), {"a", "b"});
    run.Pass(absl::Minutes(31), {"a", "b"});
    run.Fold();
  }
  // Only the first update after the missed rounds gets the allowance.
  for (const uint64_t carried : {overlaps, uint64_t{0}}) {
    const uint64_t allowed =
        lease().tokens + (lease().overlap + carried) * run.policy.batch_tokens;
    run.Deliver("a", 1000 * run.policy.batch_tokens);
    run.Deliver("b");
    run.Fold();
    CHECK(run.closed().members.at(0).tokens == allowed);
  }
}

}  // namespace
}  // namespace diloco
