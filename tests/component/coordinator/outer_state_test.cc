// Whatever interrupts a run, its outer steps stay the same.
#include <random>
#include <utility>
#include <vector>

#include "coordinator/offline/lineage.h"
#include "coordinator/offline/run_copy.h"
#include "tests/component/coordinator/spread_run.h"

namespace diloco {
namespace {

constexpr int kRounds = 16;
constexpr int kRoundOfJoiner = 6;

struct Outcome {
  std::vector<std::pair<double, double>> rates_and_momenta;
  std::vector<Digest> model;
};

void Interrupt(SpreadRun& run, std::mt19937& random, int round) {
  const uint64_t version = run.Archive()->state().newest.version;
  const auto kind = random() % 4;
  if (kind == 0) return;
  if (kind == 3) {
    run.Train(2);
  } else if (random() % 2 == 0) {
    run.OpenRound();
    run.Submit("a");
  }
  const std::string from = run.options.state_dir;
  const std::string backup = absl::StrCat("backup-", round);
  if (kind == 2) REQUIRE(BackUp(&run.fs, from, backup, IgnoreProgress).ok());
  run.End();
  if (kind == 1) {
    REQUIRE(run.Start().ok());
  } else if (kind == 2) {
    const std::string to = absl::StrCat("restored-", round);
    REQUIRE(RestoreBackup(&run.fs, backup, to, "", false, IgnoreProgress).ok());
    run.BeginAgainIn(to);
  } else {
    REQUIRE(RollBack(&run.fs, from, version, "").ok());
    run.BeginAgainIn(from);
  }
}

// Seed 0 leaves the run alone.
Outcome TrainWithInterruptions(uint32_t seed) {
  SpreadRun run;
  Policy& policy = run.options.policy;
  policy.outer_schedule = {OuterShape::kLinear, 3, 20, 0.1, true};
  policy.train_tokens = 4500;
  policy.decay_from = 0.5;
  run.Begin();
  std::mt19937 random(seed);
  for (int round = 1; round <= kRounds; ++round) {
    if (round == kRoundOfJoiner) {
      run.workers.emplace_back("c");
      run.JoinAll();
    }
    if (seed > 0) Interrupt(run, random, round);
    run.Train(1);
  }
  Outcome outcome = {.rates_and_momenta = {}, .model = run.Digests()};
  const auto note = [&outcome](const RoundRecord& round) {
    if (round.undone || !round.closed.has_value()) return;
    outcome.rates_and_momenta.emplace_back(round.closed->step.lr,
                                           round.closed->step.momentum);
  };
  REQUIRE(run.Archive()->ForEachRound(note).ok());
  return outcome;
}

TEST_CASE("restarts, restores and rollbacks change no outer step") {
  const Outcome calm = TrainWithInterruptions(0);
  REQUIRE(calm.rates_and_momenta.size() == kRounds);
  // The slow sites raise the rate, and the momentum fades at the end.
  REQUIRE(calm.rates_and_momenta[2].first > 0.8);
  REQUIRE(calm.rates_and_momenta.back().second < 0.6);
  for (uint32_t seed = 1; seed <= 8; ++seed) {
    INFO("seed " << seed);
    const Outcome outcome = TrainWithInterruptions(seed);
    REQUIRE(outcome.rates_and_momenta.size() == kRounds);
    for (size_t i = 0; i < kRounds; ++i) {
      INFO("round " << i + 1);
      CHECK(outcome.rates_and_momenta[i].first ==
            calm.rates_and_momenta[i].first);
      CHECK(outcome.rates_and_momenta[i].second ==
            calm.rates_and_momenta[i].second);
    }
    CHECK(outcome.model == calm.model);
  }
}

TEST_CASE("a fork takes the outer step that its trunk takes") {
  SpreadRun run;
  run.Begin();
  run.Train(4);
  ForkTarget target;
  target.state_dir = "fork";
  target.run = run.options.run;
  target.settings_text = run.options.settings_text;
  target.settings_digest = run.options.settings_digest;
  target.layout_digest = run.options.layout.ComputeDigest();
  target.whole_rounds = true;
  REQUIRE(Fork(&run.fs, kStateDir, uint64_t{4} * SpreadRun::kParts, target,
               std::string(16, 'F'))
              .ok());
  const auto rate_with_joiner = [&run] {
    run.JoinAll();
    run.Train(1);
    const auto archive = run.Archive();
    return archive->RoundOfVersion(0, archive->state().fragments[0].version)
        ->closed.value()
        .step.lr;
  };
  run.workers.emplace_back("c");
  const double in_trunk = rate_with_joiner();
  run.End();
  run.BeginAgainIn("fork");
  CHECK(rate_with_joiner() == in_trunk);
}

}  // namespace
}  // namespace diloco
