#include "coordinator/core/auto_interval.h"

#include <random>

#include "absl/strings/match.h"
#include "coordinator/core/shares.h"
#include "tests/support/catch.h"
#include "tests/unit/core/core_run.h"

namespace diloco {
namespace {

struct SiteTimes {
  double step, sync;
};

// The sites are called w0, w1 and so on.
struct FleetRun : CoreRun {
  explicit FleetRun(const std::vector<SiteTimes>& sites) {
    policy.interval_auto = policy.overlap_auto = policy.steps_by_speed = true;
    policy.interval = policy.interval_start = 25;
    policy.train_tokens = 1'000'000'000;
    policy.wait_for = 100;
    for (const SiteTimes& site : sites) {
      Join(names.emplace_back(absl::StrCat("w", names.size())));
      Measure(names.back(), site);
    }
  }
  void Measure(const std::string& name, const SiteTimes& site) {
    Do(BeatEvent{
        .worker = name, .step_seconds = site.step, .sync_seconds = site.sync});
  }
  // Returns the interval after so many rounds.
  uint32_t After(int rounds) {
    for (int i = 0; i < rounds; ++i) {
      ++state.fragments[0].last_round;
      if (const auto choice = ChooseInterval(context(), soft.interval))
        policy.interval = choice->steps;
    }
    return policy.interval;
  }
  uint32_t ShareOf(const std::string& name) const {
    return Shares(context(), names, policy.interval).Of(name);
  }

  Names names;
};

TEST_CASE("a site's next update waits only for what the overlap leaves") {
  Pace pace = {.step = 1, .upload = 20, .download = 10};
  CHECK(pace.Finish(50) == 80);
  pace.overlap = 0.4;
  CHECK(pace.Finish(50) == 60);
  CHECK(pace.Finish(100) == 100);
  CHECK(StepsThatFit(30.5, pace, 100) == 0);
  CHECK(StepsThatFit(90, pace, 100) == 90);
}

TEST_CASE("the automatic interval grows only as far as the sites need") {
  CHECK(FleetRun({{1, 9}, {1, 9}}).After(1) == 25);
  CHECK(FleetRun({{1, 72}, {1, 72}}).After(1) == 108);
  CHECK(FleetRun({{1, 900}, {1, 900}}).After(1) == 500);
  CHECK(FleetRun({{1, 30}, {1, 30}, {1, 30}, {1, 60}}).After(1) == 75);
  CHECK(FleetRun({{1, 30}, {1, 30}, {1, 30}, {1, 300}}).After(1) == 45);
  CHECK(FleetRun({{1, 6}, {25, 6}}).After(1) == 25);
  CHECK(FleetRun({{1, 6}, {100, 6}}).After(1) == 25);
}

TEST_CASE("the automatic interval fits the run's length and its deadline") {
  FleetRun run({{1, 72}, {1, 72}});
  run.policy.train_tokens = 2000 * run.policy.batch_tokens;
  CHECK(run.After(1) == 50);
  CHECK(absl::StrContains(ExplainInterval(run.context()), "about 20 rounds"));
  run.Do(LeaveEvent{"w1", "pre-empted"});
  CHECK(run.After(1) == 50);
  run.policy.deadline = absl::Seconds(60);
  CHECK(run.After(1) == 30);
}

TEST_CASE("a small fixed overlap needs a longer automatic interval") {
  FleetRun run({{1, 10}});
  run.policy.overlap_auto = false;
  run.policy.overlap_share = 0.125;
  CHECK(run.After(1) >= 80);
}

TEST_CASE("with equal steps, the slowest site's steps hide the sync") {
  FleetRun run({{1, 72}, {10, 72}});
  run.policy.steps_by_speed = false;
  CHECK(run.After(1) == 25);
}

TEST_CASE("the automatic interval shrinks ever more reluctantly") {
  FleetRun run({{1, 72}});
  for (const int patience : {10, 20, 40}) {
    run.Measure("w0", {1, 72});
    REQUIRE(run.After(1) == 108);
    run.Measure("w0", {1, 5});
    CHECK(run.After(patience - 1) == 108);
    CHECK(run.After(1) == 25);
  }
}

TEST_CASE("a restart and noise leave the automatic interval alone") {
  FleetRun run({{1, 72}, {1, 72}});
  REQUIRE(run.After(1) == 108);
  run.soft = StartSoft(run.state, run.now);
  run.Measure("w0", {1, 1});
  CHECK(run.After(50) == 108);
  std::mt19937 random(1);
  std::uniform_real_distribution<double> sync(50, 85);
  for (int i = 0; i < 200; ++i) {
    for (const std::string& name : run.names)
      run.Measure(name, {1, sync(random)});
    REQUIRE(run.After(1) == 108);
  }
}

TEST_CASE("one sync that spans an outage leaves the interval alone") {
  FleetRun run({{1, 5}});
  run.soft.workers.at("w0").syncs.seconds = {200};
  CHECK(run.After(1) == 25);
  run.soft.workers.at("w0").syncs.seconds = {200, 200};
  CHECK(run.After(1) == 300);
}

TEST_CASE("the interval follows a member whose link has degraded") {
  FleetRun run({{1, 2}, {1, 2}});
  Soft::Worker& degraded = run.soft.workers.at("w1");
  degraded.syncs.seconds = {2, 2, 2};
  degraded.upload_seconds = 80;
  CHECK(run.After(1) == 120);
  CHECK(absl::StrContains(ExplainInterval(run.context()), "80.0 s a sync"));
  degraded.upload_seconds = 1;
  CHECK(absl::StrContains(ExplainInterval(run.context()), "shrinks to 25"));
}

TEST_CASE("a sync longer than a fixed interval starves no site") {
  FleetRun run({{1, 60}, {1, 66}});
  run.policy.interval_auto = false;
  CHECK(run.ShareOf("w1") == 25);
}

TEST_CASE("a site that cannot keep pace is awaited only now and then") {
  FleetRun run({{1, 3}, {1, 20}, {5, 3}, {100, 3}});
  CHECK(run.ShareOf("w0") == 25);
  CHECK(run.ShareOf("w1") == 25);
  CHECK(run.ShareOf("w2") == 5);
  CHECK(run.ShareOf("w3") == 0);
  run.state.workers.at("w3").rounds_missed = 400;
  CHECK(run.ShareOf("w3") == 1);
  CHECK(absl::StrContains(ExplainInterval(run.context()), "w3 takes 100.00 s"));
}

TEST_CASE("a round that keeps pace divides its evaluation by speed") {
  FleetRun run({{1, 3}, {4, 3}, {1000, 3}});
  run.policy.eval_every = run.policy.wait_for = 1;
  run.policy.eval_windows = 100;
  run.Tick();
  const auto& slices = run.state.eval.value().slices;
  REQUIRE(slices.size() == 2);
  CHECK(slices[0].windows == 80);
  CHECK(slices[1].windows == 20);
  run.Do(LeaveEvent{"w0", "drained"});
  CHECK(slices[0].worker == "w1");
}

TEST_CASE("the interval's reason says when a slow link leaves too few rounds") {
  const double sync = GENERATE(10, 100);
  FleetRun run({{1, sync}, {1, sync}});
  run.policy.train_tokens = 20'000 * run.policy.batch_tokens;
  run.After(1);
  CHECK(absl::StrContains(ExplainInterval(run.context()),
                          "67 rounds, which raises the loss; to avoid that, "
                          "use links that sync in 33.3 s") == (sync == 100));
}

}  // namespace
}  // namespace diloco
