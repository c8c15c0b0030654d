// Rounds that do not wait for everybody, and steps that follow speed.
#include <vector>

#include "absl/strings/match.h"
#include "coordinator/core/round_wording.h"
#include "tests/support/catch.h"
#include "tests/unit/core/core_run.h"

namespace diloco {
namespace {

const Names kFour = {"a", "b", "c", "d"};

struct QuorumRun : CoreRun {
  QuorumRun() {
    policy.wait_for = 4;
    policy.deadline = absl::Minutes(10);
    for (const std::string& name : kFour) REQUIRE(Join(name).status.ok());
    REQUIRE(open());
  }

  // The interval takes 10 s, so the last call is made and over after this.
  void PassLastCall() {
    for (int i = 0; i < 5; ++i) Pass(absl::Seconds(1), kFour);
  }
};

TEST_CASE("a round closes with its quorum, once the grace is over") {
  QuorumRun run;
  run.policy.quorum = 2;
  run.policy.grace = absl::Seconds(3);
  run.Deliver("b");
  run.Pass(absl::Seconds(4), kFour);
  CHECK(run.open());
  run.Deliver("a");
  run.Pass(absl::Seconds(2), kFour);
  CHECK(run.open());
  run.Pass(absl::Seconds(1), kFour);
  REQUIRE(run.folding());
  CHECK(MemberNames(run.closed()) == Names{"a", "b"});
  CHECK(run.closed().missing == Names{"c", "d"});
  CHECK(absl::StrContains(run.closed().reason, "quorum and grace, 2 of 4"));
  run.Fold();
  // What the others have done goes with them.
  CHECK(run.open_round().leases.at("c").carried_tokens == 1000);
  CHECK(run.open_round().leases.at("a").carried_tokens == 0);
}

TEST_CASE("who misses the quorum finishes its window in the next round") {
  QuorumRun run;
  run.policy.quorum = 2;
  run.policy.late = GENERATE(LatePolicy::kCarry, LatePolicy::kNext);
  for (const std::string& name : kFour) run.Beat(name, 1.0, 4);
  run.Deliver("a");
  run.Deliver("b");
  run.PassLastCall();
  run.Fold();
  REQUIRE(run.round() == 2);
  const auto lease = [&run](const char* name) {
    return run.open_round().leases.at(name);
  };
  CHECK(lease("a").steps == 10);
  CHECK(lease("a").window_steps == 0);
  // On the old base no more than that. Else it trains until the others are
  // through, and hands in all its steps.
  const bool carries = run.policy.late == LatePolicy::kCarry;
  CHECK(lease("c").steps == (carries ? 10 : 6));
  CHECK(lease("c").window_steps == (carries ? 0 : 10));
  CHECK(lease("c").tokens >= 1000);
  // If it misses again it hands in what it has, or it never would.
  for (const std::string& name : kFour) run.Beat(name, 1.0, carries ? 13 : 10);
  run.Deliver("a");
  run.Deliver("b");
  run.PassLastCall();
  run.Fold();
  REQUIRE(run.round() == 3);
  CHECK(lease("c").steps == 1);
}

// Finishes of 10, 14, 19 and 50 s, a deadline of 20 s, a quorum of one.
struct RejectingRun : QuorumRun {
  RejectingRun() {
    policy.quorum = 1;
    policy.grace = absl::Seconds(3);
    policy.late = LatePolicy::kReject;
    policy.deadline = absl::Seconds(20);
    Do(BeatEvent{"a", 1.0});
    Do(BeatEvent{"b", 1.4});
    Do(BeatEvent{"c", 1.9});
    Do(BeatEvent{"d", 5.0});
    for (const std::string& name : kFour) Deliver(name);
    Fold();
    // What they can make until the quorum is in, and the grace over.
    REQUIRE(open_round().leases.at("a").steps == 10);
    REQUIRE(open_round().leases.at("b").steps == 8);
    REQUIRE(open_round().leases.at("c").steps == 6);
    REQUIRE(open_round().leases.at("d").steps == 2);
  }
};

TEST_CASE(
    "under late: reject a slow worker's short lease ends at the last call") {
  RejectingRun run;
  run.Deliver("a");
  run.Pass(absl::Seconds(3), kFour);
  run.PassLastCall();
  REQUIRE(run.folding());
  CHECK(MemberNames(run.closed()) == Names{"a"});
}

TEST_CASE("under late: reject nobody begins what the quorum cuts off") {
  QuorumRun run;
  run.policy.quorum = 2;
  run.policy.late = LatePolicy::kReject;
  for (const char* name : {"a", "b"}) run.Do(BeatEvent{name, 1.0});
  for (const char* name : {"c", "d"}) run.Do(BeatEvent{name, 1.25});
  const bool grace = GENERATE(false, true);
  run.policy.grace = absl::Seconds(grace ? 3 : 0);
  for (const std::string& name : kFour) run.Deliver(name);
  run.Pass(absl::Seconds(3), kFour);
  run.Fold();
  CHECK(run.open_round().leases.at("a").steps == 10);
  CHECK(run.open_round().leases.at("c").steps == (grace ? 10 : 7));
}

TEST_CASE("under late: reject slow workers fit into a quorum above the fast") {
  QuorumRun run;
  run.policy.quorum = 3;
  run.policy.late = LatePolicy::kReject;
  run.policy.deadline = absl::Seconds(20);
  for (const char* name : {"a", "b"}) run.Do(BeatEvent{name, 1.0});
  for (const char* name : {"c", "d"}) run.Do(BeatEvent{name, 3.0});
  for (const std::string& name : kFour) run.Deliver(name);
  run.Fold();
  CHECK(run.open_round().leases.at("c").steps == 3);
}

TEST_CASE("who comes in mid-round fills no quorum") {
  QuorumRun run;
  run.policy.quorum = 1;
  for (const std::string& name : kFour) run.Do(BeatEvent{name, 1.0});
  run.Join("e");
  BeatEvent beat{"e", 1.0};
  beat.window = WindowReport{.digest = CoreRun::VersionDigest(0)};
  run.Do(beat);
  REQUIRE(run.open_round().late.count("e") == 1);
  run.Deliver("e");
  run.PassLastCall();
  REQUIRE(run.open());
  run.Deliver("a");
  run.PassLastCall();
  REQUIRE(run.folding());
  CHECK(MemberNames(run.closed()) == Names{"a", "e"});
}

TEST_CASE(
    "under late: reject the short leases of slow workers fill no quorum") {
  RejectingRun run;
  run.Deliver("d");
  run.Pass(absl::Seconds(4), kFour);
  run.PassLastCall();
  REQUIRE(run.open());
  run.Deliver("a");
  run.Pass(absl::Seconds(2), kFour);
  run.Deliver("b");
  run.Pass(absl::Seconds(1), kFour);
  run.PassLastCall();
  REQUIRE(run.folding());
  CHECK(MemberNames(run.closed()) == Names{"a", "b", "d"});
}

TEST_CASE("within the grace others still come in") {
  QuorumRun run;
  run.policy.quorum_share = 0.5;
  run.policy.grace_share = 0.5;
  run.Pass(absl::Seconds(4), kFour);
  run.Deliver("a");
  run.Deliver("b");
  // Half of the 4 s that the quorum took.
  run.Pass(absl::Seconds(1), kFour);
  run.Deliver("d");
  CHECK(run.open());
  run.Pass(absl::Seconds(1), kFour);
  CHECK(MemberNames(run.closed()) == Names{"a", "b", "d"});
}

TEST_CASE("everybody there: no grace; a quorum below min_updates: those") {
  QuorumRun run;
  run.policy.quorum = 1;
  run.policy.grace = absl::Hours(1);
  for (const std::string& name : kFour) run.Deliver(name);
  CHECK(run.folding());

  QuorumRun more;
  more.policy.quorum = 1;
  more.policy.min_updates = 3;
  more.Deliver("a");
  more.Pass(absl::Seconds(1), kFour);
  more.Deliver("b");
  more.Pass(absl::Seconds(1), kFour);
  CHECK(more.open());
  more.Deliver("c");
  CHECK(more.folding());
}

TEST_CASE("the last round waits for everybody") {
  QuorumRun run;
  run.policy.quorum = 1;
  run.policy.train_tokens = 4000;
  run.Deliver("a");
  for (int i = 0; i < 10; ++i) run.Pass(absl::Seconds(10), kFour);
  REQUIRE(run.open());
  for (const char* name : {"b", "c", "d"}) run.Deliver(name);
  CHECK(run.folding());
}

TEST_CASE("after a restart the grace begins anew") {
  QuorumRun run;
  run.policy.quorum = 1;
  run.policy.grace = absl::Seconds(3);
  run.Deliver("a");
  run.now += absl::Seconds(2);
  run.soft = StartSoft(run.state, run.now);
  for (const std::string& name : kFour) run.Do(BeatEvent{name});
  run.Pass(absl::Seconds(2), kFour);
  CHECK(run.open());
  run.Pass(absl::Seconds(1), kFour);
  CHECK(MemberNames(run.closed()) == Names{"a"});
}

TEST_CASE("steps by speed: a cold start is waited for until its probe") {
  CoreRun run;
  run.policy.steps_by_speed = true;
  run.policy.join_probe = true;
  run.policy.interval = 12;
  run.policy.wait_for = 2;
  for (const std::string name : {"a", "b", "c"}) {
    run.Join(name, "", false, /*fresh=*/true);
  }
  run.Do(BeatEvent{"a", 1});
  run.Pass(absl::Minutes(1), {"a", "b", "c"});
  CHECK_FALSE(run.open());
  CHECK(
      absl::StrContains(HoldText(run.context(), WhatHoldsRound(run.context())),
                        "b is still timing its first steps"));
  run.Do(BeatEvent{"b", 2});
  run.Pass(absl::Seconds(1), {"a", "b", "c"});
  REQUIRE(run.open());
  CHECK(run.open_round().leases.at("a").steps == 12);
  CHECK(run.open_round().leases.at("b").steps == 6);
  CHECK(run.open_round().leases.count("c") == 0);
}

TEST_CASE("steps by speed: the first round waits two steps for a late probe") {
  const bool in_time = GENERATE(true, false);
  CoreRun run;
  run.policy.steps_by_speed = true;
  run.policy.join_probe = true;
  run.policy.wait_for = 1;
  run.Join("a", "", false, /*fresh=*/true);
  run.Join("b", "", false, /*fresh=*/true);
  run.Do(BeatEvent{"a", 1});
  run.Pass(absl::Seconds(1), {"a", "b"});
  REQUIRE_FALSE(run.open());
  if (in_time) run.Do(BeatEvent{"b", 1});
  run.Pass(absl::Seconds(2), {"a", "b"});
  REQUIRE(run.open());
  CHECK(run.open_round().leases.contains("b") == in_time);
  CHECK(run.open_round().late.empty());
}

TEST_CASE("steps by speed: all finish together, and the run ends in time") {
  CoreRun run;
  run.policy.steps_by_speed = true;
  run.policy.interval = 12;
  run.policy.wait_for = 3;
  run.policy.train_tokens = 100 * 2 * 21;
  run.Join("a");
  run.Join("b");
  run.soft.workers["a"].step_seconds = 1;
  run.soft.workers["b"].step_seconds = 2;
  run.soft.workers["c"].step_seconds = 4;
  run.Join("c");
  REQUIRE(run.open());
  const auto& leases = run.open_round().leases;
  CHECK(leases.at("a").steps == 12);
  CHECK(leases.at("b").steps == 6);
  CHECK(leases.at("c").steps == 3);
  CHECK(leases.at("c").tokens == 300);
  // Each crosses the same stretch of the schedule: half of the run.
  for (const auto& [name, lease] : leases) {
    CHECK(lease.steps * lease.progress_step == Approx(0.5));
  }
  for (const char* name : {"a", "b", "c"}) run.Deliver(name);
  CHECK(run.closed().members[2].weight == 300);
  run.Fold();
  REQUIRE(run.open());
  CHECK(run.open_round().leases.at("a").steps == 12);
  for (const char* name : {"a", "b", "c"}) run.Deliver(name);
  run.Fold();
  CHECK(run.state.finished);
}

TEST_CASE("steps by speed: somewhat fewer where whole steps fit better") {
  CoreRun run;
  run.policy.steps_by_speed = true;
  run.policy.interval = 10;
  run.policy.wait_for = 3;
  run.soft.workers["a"].step_seconds = 1;
  run.soft.workers["b"].step_seconds = 1;
  run.soft.workers["slow"].step_seconds = 3;
  for (const char* name : {"a", "b", "slow"}) run.Join(name);
  const auto& leases = run.open_round().leases;
  CHECK(leases.at("a").steps == 9);
  CHECK(leases.at("b").steps == 9);
  CHECK(leases.at("slow").steps == 3);
}

TEST_CASE("steps by speed: the upload counts, the unmeasured make all") {
  CoreRun run;
  run.policy.steps_by_speed = true;
  run.policy.interval = 20;
  run.policy.wait_for = 3;
  run.soft.workers["a"].step_seconds = 1;
  run.soft.workers["b"].step_seconds = 1;
  run.soft.workers["b"].upload_seconds = 5;
  for (const char* name : {"a", "b", "c"}) run.Join(name);
  const auto& leases = run.open_round().leases;
  CHECK(leases.at("a").steps == 20);
  CHECK(leases.at("b").steps == 15);
  CHECK(leases.at("c").steps == 20);
}

}  // namespace
}  // namespace diloco
