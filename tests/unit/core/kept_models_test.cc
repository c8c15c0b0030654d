// Which models a run keeps, and why.
#include <map>

#include "absl/strings/str_join.h"
#include "coordinator/core/absence.h"
#include "coordinator/core/loss_verdict.h"
#include "tests/support/catch.h"
#include "tests/unit/core/core_run.h"

namespace diloco {
namespace {

using Reasons = std::map<uint64_t, std::string>;

class KeepingRun : public CoreRun {
 public:
  explicit KeepingRun(Cadence every = {}, size_t fragments = 1)
      : CoreRun(fragments) {
    Record(EpochStarted{.epoch = 2,
                        .boot_nonce = "nonce002",
                        .keep_every = every,
                        .keep_last = 2});
  }
  void Train(int rounds) {
    if (state.workers.empty()) {
      Join("a");
      Join("b");
    }
    for (int i = 0; i < rounds; ++i) {
      for (uint32_t f = 0; f < state.fragments.size(); ++f) {
        Deliver("a", 0, f);
        Deliver("b", 0, f);
        Fold(f);
      }
    }
  }
  // Reports each loss for the newest version, and trains a round after each.
  void Evaluate(const std::vector<double>& losses) {
    policy.eval_every = 1;
    policy.eval_windows = 1;
    Train(0);
    for (const double loss : losses) {
      const EvalState eval = state.eval.value_or(EvalState());
      REQUIRE(eval.slices.size() == 1);
      REQUIRE(
          Do(EvalReportEvent{eval.slices[0].worker, eval.version, 0, loss, 1})
              .status.ok());
      Train(1);
    }
  }
  void RollBackTo(uint64_t version) {
    LineageStarted lineage;
    lineage.fragments = {{version, VersionDigest(version), {}, {}}};
    Record(lineage);
    Join("a");
    Join("b");
  }
  Reasons Promised() const {
    Reasons reasons;
    for (const KeptModel& kept : state.kept.Promised())
      reasons[kept.model.version] = absl::StrJoin(kept.ReasonNames(), ",");
    return reasons;
  }
};

TEST_CASE("the best is always a model that the run has") {
  KeepingRun run;
  run.Evaluate({4, 3});
  const auto forget = [&run](uint64_t version) {
    run.Do(KeepEvent{{{{version, {version}}, 0, kKeptForAnyReason}}});
  };
  REQUIRE(run.state.eval.value_or(EvalState()).version == 2);
  forget(2);
  run.Evaluate({1});
  CHECK(run.state.kept.best.value_or(KeptModels::Best()).version == 1);
  forget(1);
  CHECK_FALSE(run.state.kept.best.has_value());
}

TEST_CASE("a cadence in rounds means the same for any number of fragments") {
  const size_t fragments = GENERATE(1, 3);
  KeepingRun run({4, /*in_rounds=*/true}, fragments);
  run.Train(9);
  CHECK(run.Promised() == Reasons{{0, "every"},
                                  {4 * fragments, "every"},
                                  {8 * fragments, "every"}});
  CHECK(run.state.kept.lasting.at(8 * fragments).model ==
        ModelVersion{8 * fragments, std::vector<uint64_t>(fragments, 8), 8});
  CHECK(run.state.kept.moving.size() <= fragments + 2);
}

TEST_CASE("after a rollback, rounds keep the numbers of the history") {
  KeepingRun run({4, /*in_rounds=*/true});
  run.Train(5);
  run.RollBackTo(2);
  // Round 6 was open, so the next ones are 7 and 8.
  run.Train(2);
  CHECK(run.Promised() == Reasons{{0, "every"}, {4, "every"}});
  CHECK(run.state.kept.lasting.at(4).model.round == 8);
}

TEST_CASE("the best model stays until a better one replaces it") {
  KeepingRun run;
  run.Evaluate({4, 3, 3.2, 3.1, 3.3, 3.2});
  CHECK(run.Promised() == Reasons{{1, "best"}});
  run.Evaluate({2.9, 3});
  CHECK(run.Promised() == Reasons{{6, "best"}});
}

TEST_CASE("the model that a verdict names stays while the verdict stands") {
  KeepingRun run;
  run.Evaluate({4, 3, 3.01, 30, 30, 30, 30, 30, 30, 30, 30});
  REQUIRE(Divergence(run.state).text.ends_with(
      "Version 2 is from before the rise"));
  CHECK(run.Promised()[2] == "verdict");
  run.RollBackTo(2);
  CHECK(run.Promised() == Reasons{{1, "best"}});
}

TEST_CASE("a site has not missed the rounds that a rollback undoes") {
  KeepingRun run;
  run.Train(3);
  run.Do(LeaveEvent{"b", ""});
  for (uint64_t missed = 1; missed <= 5; ++missed) {
    run.Deliver("a");
    run.Fold();
    CHECK(FadingWarning(run.state, run.version()).empty() == (missed < 3));
  }
  run.RollBackTo(2);
  CHECK(FadingWarning(run.state, 2).empty());
}

TEST_CASE("the last model with all sites stays until they are back") {
  KeepingRun run;
  run.Train(3);
  CHECK_THAT(MinUpdatesWarning(run.state), Catch::Contains("so far version 3"));
  run.Do(EvictEvent{"b", ""});
  CHECK(FadingWarning(run.state, 3).empty());
  const auto train_alone = [&run] {
    run.Deliver("a");
    run.Fold();
  };
  for (int i = 0; i < 8; ++i) train_alone();
  CHECK(run.Promised() == Reasons{{3, "all_sites"}});
  CHECK(run.Count<KeepChanged>() == 1);
  CHECK(FadingWarning(run.state, 3).empty());
  CHECK_THAT(FadingWarning(run.state, 4),
             Catch::Contains("without worker b") &&
                 Catch::Contains("Version 3 is the last"));
  run.Do(EvictEvent{"b", "", /*undo=*/true});
  run.Join("b");
  train_alone();
  run.Train(1);
  CHECK(run.Promised().empty());
  CHECK(FadingWarning(run.state, run.version()).empty());
}

TEST_CASE("the last model before the decay is kept once") {
  const size_t fragments = GENERATE(1, 2);
  KeepingRun run({}, fragments);
  run.policy.stagger = false;
  // A round trains 2% of the run, so round 6 is the first beyond this share.
  run.policy.decay_from = GENERATE(0.1, 0.11);
  run.Train(12);
  CHECK(run.Promised() == Reasons{{5 * fragments, "decay"}});
}

TEST_CASE("a journal of an earlier release promises nothing") {
  CoreRun run;
  run.Do(KeepEvent{{{{0, {0}}, kKeptByPin}}});
  CHECK(run.state.kept.lasting.size() == 1);
  CHECK(run.state.kept.Promised().empty());
}

}  // namespace
}  // namespace diloco
