// Tests how unequal workers stay in the same rounds, and the size of the outer
// step when they do not.
#include "tests/support/catch.h"
#include "tests/unit/core/core_run.h"

namespace diloco {
namespace {

// An interval has 20 steps, and the quorum is one update without a grace.
struct SitesRun : CoreRun {
  explicit SitesRun(const std::map<std::string, double>& step_seconds,
                    bool exact = true, uint32_t quorum = 1) {
    policy.interval = 20;
    policy.quorum = quorum;
    policy.merge = exact ? MergeMode::kExact : MergeMode::kSlip;
    policy.deadline = absl::Minutes(10);
    policy.wait_for = step_seconds.size();
    for (const auto& [name, seconds] : step_seconds) {
      names.push_back(name);
      soft.workers[name].step_seconds = seconds;
    }
    for (const std::string& name : names) REQUIRE(Join(name).status.ok());
  }

  void Wait(int seconds) {
    for (int i = 0; i < seconds; ++i) Pass(absl::Seconds(1), names);
  }
  uint32_t StepsOf(const std::string& name) const {
    return open_round().leases.at(name).steps;
  }
  bool IsCalled(const std::string& name) const {
    return View(name).leases.at(0).window_steps == 1;
  }

  Names names;
};

TEST_CASE("the last call brings a worker in that is a moment late") {
  SitesRun run({{"a", 1}, {"b", 1}});
  run.policy.grace = absl::Seconds(1);
  run.Deliver("a");
  // The grace and an eighth of the interval make 3.5 s.
  run.Wait(3);
  CHECK_FALSE(run.IsCalled("b"));
  run.Wait(1);
  CHECK(run.IsCalled("b"));
  run.Wait(4);
  REQUIRE(run.open());
  CHECK(run.Count<UpdatesRequested>() == 1);
  run.Deliver("b", 1800);
  CHECK(MemberNames(run.closed()) == Names{"a", "b"});
  CHECK(run.closed().step.share == 1);
  run.Fold();
  CHECK_FALSE(run.IsCalled("b"));
}

TEST_CASE("the last call waits a quarter of an interval, and not for silence") {
  SitesRun run({{"a", 2}, {"b", 2}});
  run.Deliver("a");
  if (GENERATE(false, true)) {
    run.Wait(5 + 9);
    REQUIRE(run.open());
    run.Wait(1);
  } else {
    run.Pass(run.policy.suspect_after, {"a"});
  }
  REQUIRE(run.folding());
  CHECK(run.closed().step.share == 0.5);
}

TEST_CASE("a restarted coordinator repeats the last call") {
  SitesRun run({{"a", 1}, {"b", 1}});
  run.policy.grace = absl::Seconds(2);
  run.Deliver("a");
  run.Wait(5);
  REQUIRE(run.IsCalled("b"));
  run.soft = StartSoft(run.state, run.now);
  for (const std::string& name : run.names) run.Do(BeatEvent{name, 1});
  run.Wait(5);
  CHECK(run.IsCalled("b"));
}

TEST_CASE("under a quorum, slower workers get the steps that fit") {
  const std::map<std::string, double> sites = {
      {"a", 1}, {"b", 1.25}, {"c", 2}, {"d", 4}};
  const auto steps = [](const SitesRun& run) {
    std::vector<uint32_t> all;
    all.reserve(run.names.size());
    for (const std::string& name : run.names) all.push_back(run.StepsOf(name));
    return all;
  };
  using Steps = std::vector<uint32_t>;
  CHECK(steps(SitesRun(sites)) == Steps{20, 16, 10, 5});
  CHECK(steps(SitesRun(sites, true, 3)) == Steps{20, 20, 20, 10});
  CHECK(steps(SitesRun(sites, true, 0)) == Steps{20, 20, 20, 20});
  CHECK(steps(SitesRun(sites, false, 0)) == Steps{20, 17, 11, 6});
}

TEST_CASE("a fitted lease has two steps, so that its worker is timed again") {
  CHECK(SitesRun({{"a", 1}, {"b", 30}}).StepsOf("b") == 2);
}

TEST_CASE("where merges slip, the first update brings the last call") {
  SitesRun run({{"a", 1}, {"b", 1.25}}, /*exact=*/false, /*quorum=*/0);
  run.Deliver("a");
  CHECK(run.IsCalled("b"));
  run.Wait(60);
  CHECK(run.open());
}

TEST_CASE("only a whole interval starts the grace") {
  SitesRun run({{"a", 1}, {"b", 1}, {"slow", 2}});
  UpdateValue early = run.Value("b", 300);
  early.steps = 3;
  run.Do(run.Verified("b", early));
  run.Deliver("slow");
  run.Wait(60);
  REQUIRE(run.open());
  CHECK_FALSE(run.IsCalled("a"));
}

TEST_CASE("a worker that keeps missing rounds is neither called nor a quorum") {
  SitesRun run({{"a", 1}, {"b", GENERATE(1, 4)}});
  for (int miss = 0; miss < 2; ++miss) {
    run.Deliver("a");
    run.Wait(8);
    run.Fold();
  }
  if (GENERATE(false, true)) {
    run.Deliver("b");
    run.Wait(60);
    CHECK(run.open());
  } else {
    run.Deliver("a");
    CHECK(run.folding());
  }
}

TEST_CASE("the quorum does not wait for a fastest worker that has left") {
  SitesRun run({{"a", 1}, {"b", 2}, {"c", 2}});
  run.Do(LeaveEvent{"a", "test"});
  run.Deliver("b");
  run.Wait(8);
  CHECK(run.folding());
}

TEST_CASE("an update of a few steps does not skip the rest of the schedule") {
  SitesRun run({{"a", 1}}, true, 0);
  UpdateValue early = run.Value("a", 200);
  early.steps = 2;
  run.Do(run.Verified("a", early));
  run.Fold();
  CHECK(run.open_round().leases.at("a").progress == Approx(0.002));
}

TEST_CASE("the step's share counts what the missing workers train meanwhile") {
  SitesRun run({{"a", 1}, {"b", 1}, {"c", 1}, {"slow", 10}}, true, 0);
  run.Deliver("a");
  run.Deliver("b");
  double share = 40.0 / 42;
  switch (GENERATE(0, 1, 2)) {
    case 0:
      run.Refuse("c");
      break;
    case 1:
      run.Do(LeaveEvent{"c", "test"});
      break;
    default:
      share = 40.0 / 62;
  }
  if (run.state.workers.at("c").membership != Membership::kActive) {
    std::erase(run.names, "c");
  }
  run.Wait(600);
  REQUIRE(run.folding());
  CHECK(run.closed().step.share == share);
}

}  // namespace
}  // namespace diloco
