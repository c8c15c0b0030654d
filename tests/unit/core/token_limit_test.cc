#include "coordinator/core/token_limit.h"

#include "absl/strings/match.h"
#include "coordinator/core/round_script.h"
#include "tests/support/catch.h"
#include "tests/unit/core/core_run.h"

namespace diloco {
namespace {

// Two workers have finished a round of 10 steps with 100 tokens each.
struct ClaimRun : CoreRun {
  ClaimRun() {
    for (const char* name : {"a", "b"}) Join(name);
    Claim(10, 1000);
  }

  // Returns how a's update counts in the next round.
  RoundMember Claim(uint32_t steps, uint64_t tokens, double lr_sum = 0) {
    UpdateValue value = Value("a", tokens);
    value.steps = steps;
    value.lr_sum = lr_sum;
    UpdateVerifiedEvent event = Verified("a", value);
    event.norm = 1;
    Do(event);
    warnings = Deliver("b").warnings;
    Fold();
    return closed().members.at(0);
  }

  std::vector<std::string> warnings;
};

TEST_CASE("a tenfold claim counts as two leases in every round, and warns") {
  ClaimRun run;
  run.policy.weighting = GENERATE(Weighting::kTokens, Weighting::kNormalised,
                                  Weighting::kReported);
  for (int round = 0; round < 3; ++round) {
    const RoundMember member = run.Claim(100, 10'000);
    CHECK(member.tokens == 2000);
    CHECK(member.weight ==
          (run.policy.weighting == Weighting::kReported ? 10'000 : 2000));
    REQUIRE(run.warnings.size() == 1);
    CHECK(absl::StartsWith(run.warnings[0], "worker a claims 10000 tokens"));
  }
}

TEST_CASE("further steps count beyond the lease, but larger steps do not") {
  ClaimRun run;
  CHECK(run.Claim(17, 1700).tokens == 1700);
  CHECK(run.warnings.empty());
  CHECK(run.Claim(10, 1700).tokens == 1000);
  CHECK(run.warnings.size() == 1);
  run.policy.weighting = Weighting::kReported;
  CHECK(run.Claim(10, 1700).weight == 1700);
  CHECK(run.warnings.empty());
}

TEST_CASE("the limit allows for a fixed overlap that exceeds the lease") {
  ClaimRun run;
  run.policy.overlap = 50;
  CHECK(run.Claim(50, 5000).tokens == 5000);
  CHECK(run.Claim(500, 50'000).tokens == 12'000);
}

TEST_CASE("steps under another fragment's lease count, up to that lease") {
  CoreRun run(2);
  for (const char* name : {"a", "b"}) run.Join(name);
  const auto leased = [&](uint32_t fragment) -> uint64_t {
    return run.state.fragments[fragment].open.value().leases.at("a").steps;
  };
  const uint64_t both = leased(0) + leased(1);
  const uint32_t steps = GENERATE(10U, 100U);
  REQUIRE(leased(1) < steps);
  UpdateValue value = run.Value("a", uint64_t{100} * steps, 1);
  value.steps = steps;
  run.Do(run.Verified("a", value, 1));
  run.Deliver("b", 0, 1);
  REQUIRE(run.Count<RoundClosed>() == 1);
  CHECK(run.closed().members.at(0).tokens == 100 * (steps == 10 ? 10 : both));
}

TEST_CASE("the norm screen has the same limit as the tokens") {
  ClaimRun run;
  run.policy.inner_lr = 0.5;
  CHECK(run.Claim(16, 1600, /*lr_sum=*/8).norm.per_lr == 1.0 / 8);
  CHECK(run.Claim(100, 10'000, /*lr_sum=*/50).norm.per_lr == 1.0 / 10);
}

TEST_CASE("a replay counts the tokens that its record counted") {
  struct SecondRound : RoundScript {
    const Round* Find(uint32_t /*fragment*/, uint64_t number) const override {
      return number == 2 ? &round : nullptr;
    }
    Round round;
  };
  const auto script = std::make_shared<SecondRound>();
  script->round.opened.base_version = 1;
  script->round.delivered = {"a", "b"};
  script->round.members = {{"a", 1000}, {"b", 1000}};
  ClaimRun run;
  run.policy.script = script;
  CHECK(run.Claim(12, 1200).weight == 1000);
}

}  // namespace
}  // namespace diloco
