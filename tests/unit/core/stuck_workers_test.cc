// Workers whose heartbeats arrive while their updates do not.
#include "coordinator/core/stuck_workers.h"

#include <string>

#include "absl/strings/match.h"
#include "tests/support/catch.h"
#include "tests/unit/core/core_run.h"

namespace diloco {
namespace {

// Worker a submits in every round; b is the one that may be stuck.
struct StuckRun : CoreRun {
  StuckRun() {
    policy.deadline = absl::Seconds(20);
    policy.train_tokens = 1'000'000;
    REQUIRE(Join("a").status.ok());
    REQUIRE(Join("b").status.ok());
    Beat("b", 0.1, 0);
  }

  // Plays rounds, and returns a W for each that waited for b and a dot for each
  // that did not. If `steps`, b completes its steps at the start of each.
  std::string Play(int rounds, bool steps) {
    std::string waits;
    for (int i = 0; i < rounds; ++i) {
      Pass(absl::Seconds(1), {"a", "b"});
      if (steps) Beat("b", 0.1, 10);
      Deliver("a");
      waits += open() ? 'W' : '.';
      while (open()) Pass(absl::Seconds(1), {"a", "b"});
      Fold();
    }
    return waits;
  }
};

TEST_CASE("rounds stop waiting for a worker that stands still") {
  StuckRun run;
  CHECK(run.Play(1, /*steps=*/false) == "W");
  CHECK(!IsStuck(run.soft, "b"));
  CHECK(run.Play(9, /*steps=*/false) == "W........");
  CHECK(IsStuck(run.soft, "b"));
  CHECK(absl::StrContains(run.closed().reason, "missing: b (stuck)"));

  // Worker b has kept its lease, and its first step makes the round wait again.
  run.Beat("b", 0.1, 1);
  run.Deliver("a");
  REQUIRE(run.open());
  run.Deliver("b");
  CHECK(MemberNames(run.closed()) == Names{"a", "b"});
  CHECK(!IsStuck(run.soft, "b"));
}

TEST_CASE("rounds wait ever more rarely for a worker whose uploads hang") {
  StuckRun run;
  CHECK(run.Play(53, /*steps=*/true) ==
        "WW..W....W........W................W................W");
}

TEST_CASE("a worker that receives a round's later parts is not stuck") {
  StuckRun run;
  BeatEvent beat{"b", 0.1, WindowReport{}};
  beat.others.emplace_back().fragment = 1;
  for (int round = 0; round < 3; ++round) {
    for (run.Deliver("a"); run.open(); run.Pass(absl::Seconds(1), {"a"})) {
      ++beat.others[0].version;
      HearEvent(run.soft, beat, run.now);
    }
    run.Fold();
  }
  CHECK(!IsStuck(run.soft, "b"));
}

TEST_CASE("members are not stuck while a joiner's download advances") {
  StuckRun run;
  run.Join("joiner");
  const bool advances = GENERATE(true, false);
  BeatEvent beat{"joiner", 0, WindowReport{}};
  beat.downloading = true;
  for (int second = 0; second < 600; ++second) {
    beat.window->version += advances;
    HearEvent(run.soft, beat, run.now);
    run.Pass(absl::Seconds(1), {"a", "b"});
  }
  CHECK(IsStuck(run.soft, "b") == !advances);
}

TEST_CASE("evaluations do without a stuck worker") {
  StuckRun run;
  run.policy.eval_every = 1;
  run.policy.eval_windows = 4;
  run.Play(4, /*steps=*/false);
  REQUIRE(IsStuck(run.soft, "b"));
  REQUIRE(run.state.eval.has_value());
  for (const EvalSlice& slice : run.state.eval->slices)
    CHECK(slice.worker == "a");
}

TEST_CASE("a straggler that keeps making steps is not stuck") {
  StuckRun run;
  for (int round = 0; round < 4; ++round) {
    run.Deliver("a");
    for (uint32_t second = 0; run.open(); ++second) {
      run.Beat("b", 0.1, second / 3);
      run.Pass(absl::Seconds(1), {"a"});
    }
    CHECK(run.closed().missing == Names{"b"});
    run.Fold();
  }
  CHECK(!IsStuck(run.soft, "b"));
}

TEST_CASE("a worker gets time to start where steps are slow") {
  StuckRun run;
  run.policy.min_updates = 2;
  run.soft.workers["b"].step_seconds = 0;
  run.Beat("a", 60, 1);
  run.Deliver("a");
  for (int i = 0; i < 1200; ++i) run.Pass(absl::Seconds(1), {"a", "b"});
  CHECK(!IsStuck(run.soft, "b"));
  for (int i = 0; i < 1200; ++i) run.Pass(absl::Seconds(1), {"a", "b"});
  CHECK(IsStuck(run.soft, "b"));
}

TEST_CASE("a round that has too few updates still waits for a stuck worker") {
  StuckRun run;
  run.policy.min_updates = 2;
  run.Deliver("a");
  for (int i = 0; i < 70; ++i) run.Pass(absl::Seconds(1), {"a", "b"});
  CHECK(IsStuck(run.soft, "b"));
  REQUIRE(run.open());
  run.Deliver("b");
  CHECK(MemberNames(run.closed()) == Names{"a", "b"});
}

}  // namespace
}  // namespace diloco
