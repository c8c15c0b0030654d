// Workers of unequal speed and workers that come in mid-round, whole runs.

#include <algorithm>
#include <regex>
#include <set>
#include <string>
#include <utility>

#include "tests/component/agent/virtual_run.h"
#include "tests/support/logged_by.h"

namespace diloco {
namespace {

const RoundMember* MemberOf(const RoundClosed& closed,
                            const std::string& worker) {
  for (const RoundMember& member : closed.members) {
    if (member.worker == worker) return &member;
  }
  return nullptr;
}

TEST_CASE("a worker that has version 0 but first trains later ramps up") {
  Fixture fixture(1);
  fixture.MakeLong();
  fixture.policy.join_probe = true;
  fixture.settings.join_ramp_steps = 10;
  using Steps = std::vector<std::pair<double, int64_t>>;
  Steps quick, slow;
  const auto first_rate = [](const Steps& steps) {
    // The steps that only measure the speed have the rate 0.
    const auto found = std::ranges::find_if(
        steps, [](const auto& step) { return step.first > 0; });
    return found == steps.end() ? 0 : found->first;
  };
  VirtualRun run(fixture);
  run.AddWorker(0, absl::Milliseconds(200),
                [&](FakeTrainer& trainer) { trainer.LogSteps(&quick); });
  run.AddWorker(1, absl::Seconds(1),
                [&](FakeTrainer& trainer) { trainer.LogSteps(&slow); });
  run.Until([&] { return first_rate(slow) > 0; });
  CHECK(first_rate(quick) == fixture.settings.train.lr);
  CHECK(first_rate(slow) == fixture.settings.train.lr * 0.1);
}

TEST_CASE("C6.3 one slow worker among four holds nobody and is not lost") {
  Fixture fixture(4);
  fixture.policy.deadline = absl::Milliseconds(1500);
  fixture.policy.train_tokens = fixture.settings.train.tokens = 100'000;
  std::vector<uint32_t> takes;  // Of the slow one: steps away from its anchor.
  VirtualRun run(fixture);
  for (int i = 0; i < 3; ++i) run.AddWorker(i, absl::Milliseconds(20));
  VirtualWorker& slow =
      run.AddWorker(3, absl::Milliseconds(600),
                    [&](FakeTrainer& trainer) { trainer.LogTakes(&takes); });
  // Its window takes 3 s, twice the deadline: rounds close without it until it
  // is full, and then all of it is folded.
  const auto is_told = [](const RoundOpened& opened) {
    return std::any_of(opened.skipped.begin(), opened.skipped.end(),
                       [](const RoundOpened::Skipped& skipped) {
                         return skipped.worker == "worker-3" &&
                                absl::StrContains(
                                    skipped.reason,
                                    "after the deadline of 1.5 s");
                       });
  };
  uint64_t skipped_in = 0;
  const auto folded_after_a_skip = [&] {
    for (const RoundOpened& opened : run.FactsOf<RoundOpened>()) {
      if (is_told(opened)) skipped_in = opened.round;
      if (skipped_in != 0) break;
    }
    for (const RoundClosed& closed : run.FactsOf<RoundClosed>()) {
      const RoundMember* member = MemberOf(closed, "worker-3");
      if (skipped_in != 0 && closed.round > skipped_in && member != nullptr) {
        return member->tokens >= 5 * 8;
      }
    }
    return false;
  };
  run.Until(folded_after_a_skip);
  int without = 0;
  for (const RoundClosed& closed : run.FactsOf<RoundClosed>()) {
    if (MemberOf(closed, "worker-3") != nullptr) continue;
    ++without;
    if (closed.missing.empty()) REQUIRE(closed.members.size() == 3);
  }
  REQUIRE(without > 2);
  REQUIRE_FALSE(run.FactsOf<LeaseAdded>().empty());

  // Whatever it applied in the midst of its windows, their steps are in what
  // it offers.
  slow.base.stop = true;
  run.Until([&] { return slow.base.ended.load(); });
  std::vector<uint32_t> offered;
  // One that was late is taken again on the next base; its bytes may be equal.
  std::set<std::pair<uint64_t, std::string>> seen;
  for (const UpdateOffer& offer : slow.offers) {
    if (seen.insert({offer.round, offer.digest.ToHex()}).second) {
      offered.push_back(offer.steps);
    }
  }
  REQUIRE(offered == takes);
}

// Two workers whose rounds take more than a second, and evaluations of every
// version.
struct SlowPair {
  explicit SlowPair(Precision precision = Precision::kFp32) : fixture(2) {
    fixture.settings.train.precision = precision;
    fixture.MakeLong();
    fixture.settings.join_probe = true;
    fixture.EvaluateEveryVersion(4);
    run.emplace(fixture);
    for (int i = 0; i < 2; ++i) run->AddWorker(i, absl::Milliseconds(250));
    // A round has begun, and its version is evaluated.
    run->Until([&] {
      const StatusReport status = run->Status();
      return status.eval.has_value() && status.eval->version >= 1 &&
             status.eval->version == status.fragments[0].version;
    });
  }

  Fixture fixture;
  std::optional<VirtualRun> run;
};

TEST_CASE("a joiner in mid-round is folded with the steps that fit") {
  SlowPair pair;
  VirtualRun& run = *pair.run;
  run.AddWorker(2, absl::Milliseconds(10));
  run.Until([&] {
    for (const RoundClosed& closed : run.FactsOf<RoundClosed>()) {
      if (MemberOf(closed, "worker-2") != nullptr) return true;
    }
    return false;
  });
  const std::vector<LeaseAdded> late = run.FactsOf<LeaseAdded>();
  REQUIRE_FALSE(late.empty());
  REQUIRE(late[0].lease.worker == "worker-2");
  REQUIRE(late[0].lease.steps <= 5);
  // Its weight is what it has done.
  for (const RoundClosed& closed : run.FactsOf<RoundClosed>()) {
    const RoundMember* member = MemberOf(closed, "worker-2");
    if (member == nullptr || closed.round != late[0].round) continue;
    REQUIRE(member->weight == late[0].lease.tokens);
  }
  REQUIRE(pair.fixture.metrics.Text().find(
              "diloco_coordinator_probes_total{result=\"agrees\"} 1\n") !=
          std::string::npos);
}

TEST_CASE("a worker that is started again takes part in the open round") {
  Fixture fixture(2);
  fixture.MakeLong();
  const auto folded = [](VirtualRun& run) {
    return run.Status().fragments[0].version;
  };
  {
    VirtualRun before(fixture);
    VirtualWorker* workers[2];
    for (int i = 0; i < 2; ++i) {
      workers[i] = &before.AddWorker(i, absl::Seconds(3));
    }
    before.Until([&] { return folded(before) >= 2; });
    for (VirtualWorker* worker : workers) worker->base.stop = true;
    before.Until([&] {
      return workers[0]->base.ended.load() && workers[1]->base.ended.load();
    });
  }
  // The coordinator has started, too: it has measured nobody.
  VirtualRun run(fixture);
  const size_t rounds = run.FactsOf<RoundOpened>().size();
  run.AddWorker(0, absl::Seconds(3));
  run.Until([&] { return run.FactsOf<RoundOpened>().size() > rounds; });
  const RoundOpened opened = run.FactsOf<RoundOpened>().back();
  REQUIRE(opened.leases.size() == 1);
  run.AddWorker(1, absl::Seconds(3));
  run.Until(
      [&] { return run.FactsOf<RoundClosed>().back().round >= opened.round; });
  const RoundClosed closed = run.FactsOf<RoundClosed>().back();
  CHECK(closed.round == opened.round);
  CHECK(MemberOf(closed, "worker-1") != nullptr);
}

TEST_CASE("the probe times ten steps, or fewer that are slow") {
  const auto [step, timed] =
      GENERATE(table<absl::Duration, uint64_t>({{absl::Milliseconds(10), 10},
                                                {absl::Milliseconds(400), 5},
                                                {absl::Seconds(3), 3}}));
  Fixture fixture(2);
  fixture.settings.join_probe = true;
  VirtualRun run(fixture);
  std::atomic<uint64_t> steps{0};
  // Alone: the run waits for another one.
  run.AddWorker(0, step,
                [&](FakeTrainer& trainer) { trainer.CountSteps(&steps); });
  run.Until([&] {
    return absl::StrContains(
        fixture.metrics.Text(),
        "diloco_coordinator_probes_total{result=\"not_compared\"} 1\n");
  });
  CAPTURE(step);
  REQUIRE(steps == timed + 1);  // The first one warms up.
}

TEST_CASE("a bf16 run holds workers of this release to 1%") {
  const double factor = GENERATE(1.005, 1.05);
  SlowPair pair(Precision::kBf16);
  const auto disturb = [&](FakeTrainer& trainer) {
    trainer.DisturbEvaluations(factor);
  };
  const Worker& joiner =
      pair.run->AddWorker(2, absl::Milliseconds(10), disturb).base;
  pair.run->Until([&] {
    for (const RoundClosed& closed : pair.run->FactsOf<RoundClosed>()) {
      if (MemberOf(closed, "worker-2") != nullptr) return true;
    }
    return joiner.ended.load();
  });
  CHECK(joiner.ended.load() == (factor > 1.01));
}

TEST_CASE("a joiner that computes another model is refused with both losses") {
  std::atomic<uint64_t> steps{0};
  SlowPair pair;
  const Worker& joiner = pair.run
                             ->AddWorker(2, absl::Milliseconds(10),
                                         [&](FakeTrainer& trainer) {
                                           trainer.DisturbEvaluations(1.05);
                                           trainer.CountSteps(&steps);
                                         })
                             .base;
  pair.run->Until([&] { return joiner.ended.load(); });
  INFO(joiner.status.ToString());
  REQUIRE(joiner.status.code() == absl::StatusCode::kFailedPrecondition);
  REQUIRE(joiner.status.message().find("more than 1 % apart") !=
          std::string::npos);
  REQUIRE(steps == 11);  // The timed ones.
  const StatusReport status = pair.run->Status();
  REQUIRE(status.workers.size() == 3);
  REQUIRE(status.workers[2].membership == "refused");
  REQUIRE("coordinator sim: " + status.workers[2].refusal ==
          joiner.status.message());
  REQUIRE(pair.fixture.metrics.Text().find(
              "diloco_coordinator_probes_total{result=\"refused\"} 1\n") !=
          std::string::npos);
  // Another start is as cold as this one was.
  CheckpointStore checkpoints(FileSystem::Posix(), joiner.options.scratch);
  REQUIRE_FALSE(checkpoints.LoadNewest()->has_value());
}

TEST_CASE("a probe that was not compared is repeated without a warning") {
  const bool overtaken = GENERATE(false, true);
  CAPTURE(overtaken);
  Fixture fixture(1);
  fixture.EvaluateEveryVersion(6);
  fixture.policy.eval_every = overtaken ? 1 : 8;
  fixture.policy.train_tokens = fixture.settings.train.tokens = 100'000;
  fixture.settings.join_probe = true;
  fixture.policy.deadline = absl::Seconds(2);
  VirtualRun run(fixture);
  run.AddWorker(2, absl::Milliseconds(200));
  run.Until([&] {
    return overtaken ? run.Status().eval.has_value()
                     : run.Status().fragments[0].version > 0;
  });
  const auto join = [&](int index, double factor) {
    const auto prepare = [&run, overtaken, factor](FakeTrainer& trainer) {
      trainer.DisturbEvaluations(factor);
      trainer.SpendBeforeStep([&run, slow = overtaken]() mutable {
        run.world.Sleep(
            absl::Milliseconds(std::exchange(slow, false) ? 8000 : 10));
      });
    };
    return &run.AddWorker(index, {}, prepare).base;
  };
  // The broken joiner gets the first slice, but must not become the reference.
  const Worker* broken = join(0, 1.05);
  const Worker* healthy = join(1, 1);
  const std::string log = testing::LoggedBy([&] {
    run.Until([&] { return run.Status().fragments[0].version > 17; });
  });
  CHECK_THAT(log, Catch::Contains("probe passed worker=worker-1"));
  CHECK_FALSE(std::regex_search(log, std::regex(" warning .*probe.*worker-1")));
  CHECK_THAT(fixture.metrics.Text(),
             Catch::Contains("probes_total{result=\"not_compared\"} 3\n"));
  CHECK_THAT(fixture.metrics.Text(),
             Catch::Contains("probes_total{result=\"refused\"} 1\n"));
  CHECK_THAT(broken->status.ToString(), Catch::Contains("more than 1 % apart"));
  CHECK_FALSE(healthy->ended.load());
}

TEST_CASE("the probe leaves no trace in what is trained") {
  Fixture calm(2);
  const Digest expected = RunToEnd(calm, 2);
  Fixture fixture(2);
  fixture.settings.join_probe = true;
  REQUIRE(RunToEnd(fixture, 2) == expected);
}

}  // namespace
}  // namespace diloco
