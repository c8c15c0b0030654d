#include "coordinator/core/loss_watch.h"

#include <map>

#include "coordinator/core/absence.h"
#include "tests/support/catch.h"
#include "tests/unit/core/core_run.h"

namespace diloco {
namespace {

struct WatchedRun : CoreRun {
  explicit WatchedRun(size_t fragments = 1) : CoreRun(fragments) {
    policy.train_tokens = 100'000'000;
    policy.wait_for = 1;
    policy.seq_len = 10;
    Expect(0);
  }
  void Expect(uint32_t workers) {
    Record(EpochStarted{state.epoch + 1, "nonce002", 50'000, workers});
  }

  // Returns whether the run diverges after rounds of exactly these workers,
  // with these losses. Each version gets the validation loss `eval`, unless it
  // is 0.
  bool After(int rounds, const std::map<std::string, double>& losses,
             double eval = 0, uint32_t fragment = 0) {
    for (int i = 0; i < rounds; ++i) {
      RoundOpened opened;
      RoundClosed closed;
      VersionPublished published;
      opened.fragment = closed.fragment = published.fragment = fragment;
      opened.round = closed.round = published.round =
          state.fragments[fragment].last_round + 1;
      opened.base_version = state.fragments[fragment].version;
      published.version = opened.base_version + 1;
      for (const auto& [name, loss] : losses) {
        if (!state.workers.contains(name)) Arrive(name, name[0]);
        opened.leases.push_back({name, 10, 1000});
      }
      Record(opened);
      for (const auto& [name, loss] : losses) {
        UpdateCommitted update = {fragment, opened.round, name,
                                  Value(name, 0, fragment)};
        update.value.loss = closed.loss = loss;
        Record(update);
        closed.members.push_back({name, 1, update.value.digest, 0});
      }
      Record(closed);
      Record(published);
      if (eval > 0) Evaluate(eval);
    }
    return !Divergence(state).empty();
  }
  void Arrive(const std::string& name, uint64_t file) {
    WorkerJoined joined;
    joined.worker = joined.session = name;
    joined.stage = MakeStage({{"text", 1, {file}, {1'000'000}}}, 10, 1);
    Record(joined);
  }
  void Evaluate(double loss) {
    Record(EvalOpened{ThetaVersion(state), {}, {{"a", 0, 4, "", text}}});
    Record(EvalReported{ThetaVersion(state), 0, "a", loss, 1});
  }
  void EvaluateSets(double x, double y) {
    Record(
        EvalOpened{version(), {}, {{"a", 0, 4, "x", 1}, {"a", 0, 4, "y", 2}}});
    Record(EvalReported{version(), 0, "a", x, 1});
    Record(EvalReported{version(), 1, "a", y, 1});
  }
  bool Rises() const { return !EvaluationRise(state, 0.5).empty(); }
  void ReturnTo(uint64_t target) {
    LineageStarted lineage;
    lineage.fragments.push_back({target, {}, {}, {}});
    Record(lineage);
  }

  uint64_t text = 100;
};

TEST_CASE_METHOD(WatchedRun,
                 "a loss that stays high diverges, until it falls") {
  CHECK_FALSE(After(9, {{"a", 3}, {"b", 3}}));
  CHECK_FALSE(After(5, {{"a", 3}, {"b", 6}}));
  CHECK_FALSE(After(2, {{"a", 6}, {"b", 6}}));
  CHECK(After(1, {{"a", 6}, {"b", 6}}));
  CHECK(Divergence(state).ends_with(RollbackAdvice(13)));
  CHECK_FALSE(After(1, {{"a", 3.5}, {"b", 3.5}}));
}

TEST_CASE_METHOD(WatchedRun,
                 "a rollback ends a verdict and only a guard's pause") {
  const bool by_guard = GENERATE(true, false);
  CHECK(After(3, {{"a", 200}}));
  Record(PauseChanged{true, "why", by_guard});
  ReturnTo(3);  // A restored backup has the same model.
  CHECK(After(0, {}));
  CHECK(state.paused);
  ReturnTo(0);
  CHECK_FALSE(After(0, {}));
  CHECK(state.paused != by_guard);
}

TEST_CASE_METHOD(WatchedRun, "harder data is no divergence") {
  After(5, {{"a", 1}}, 1);
  SECTION("from the coordinator") {
    SettingsChanged changed;
    changed.revision = 1;
    changed.changes = {{"data.mixture", "code", "prose"}};
    Record(changed);
  }
  SECTION("at the worker") { Arrive("a", 7); }
  After(1, {{"a", 1}}, 1);
  for (int i = 0; i < 9; ++i) {
    CHECK_FALSE(After(1, {{"a", 3}}, 2 + i));
    CHECK_FALSE(Rises());
  }
  CHECK(After(3, {{"a", 9}}));
}

TEST_CASE("fragments do not multiply a spike") {
  WatchedRun run(8);
  run.After(1, {{"a", 3}});
  for (uint32_t f = 0; f < 8; ++f) CHECK_FALSE(run.After(1, {{"a", 9}}, 0, f));
}

TEST_CASE_METHOD(WatchedRun, "two evaluations far above the start diverge") {
  Evaluate(3);
  CHECK_FALSE(After(1, {{"a", 3}}, 9));
  CHECK(After(1, {{"a", 3}}, 9));
  CHECK(Divergence(state).ends_with(RollbackAdvice(0)));
}

TEST_CASE_METHOD(WatchedRun, "a loss that falls from above a guess is sound") {
  for (const double loss : {16.0, 15.9, 15.95, 15.96, 15.97, 15.5, 14.0})
    CHECK_FALSE(After(1, {{"a", loss}}, loss));
}

TEST_CASE_METHOD(WatchedRun, "another validation text starts a comparison") {
  After(3, {{"a", 1}}, 1);
  ++text;
  CHECK_FALSE(After(3, {{"a", 1}}, 5));
  CHECK_FALSE(Rises());
  After(1, {{"a", 1}}, 5.6);
  CHECK(Rises());
}

TEST_CASE_METHOD(WatchedRun,
                 "an absence explains a rise until the site is back") {
  if (GENERATE(true, false)) {
    After(6, {{"a", 1}, {"b", 1}}, 1);
  } else {
    Expect(2);
  }
  for (const double eval : {1, 2, 3, 4, 5, 6, 6, 6, 7, 8}) {
    CHECK_FALSE(After(1, {{"b", 1}}, eval));
    CHECK_FALSE(Rises());
  }
  SECTION("unless the training loss rises too") {
    After(3, {{"b", 1.7}}, 8);
    CHECK(Rises());
  }
  SECTION("it may return alone, and relearn its text slowly") {
    for (const double loss : {7.0, 6.9, 6.8, 6.7, 6.6})
      CHECK_FALSE(After(1, {{"a", loss}}, loss));
    CHECK_FALSE(Rises());
  }
  SECTION("the comparison starts again once the loss has settled") {
    CHECK_FALSE(After(7, {{"a", 2}, {"b", 2}}, 2));
    for (const double swing : {1.7, 2.3}) After(1, {{"a", 2}, {"b", 2}}, swing);
    CHECK_FALSE(Rises());
    After(1, {{"a", 2}, {"b", 2}}, 2.6);
    CHECK(Rises());
  }
}

TEST_CASE_METHOD(WatchedRun, "sites that come and go do not hide divergence") {
  After(3, {{"a", 1}, {"b", 1}});
  After(3, {{"a", 1}});
  After(1, {{"a", 6}});
  After(1, {{"b", 6}, {"c", 6}});
  CHECK(After(1, {{"a", 6}, {"c", 6}}));
}

TEST_CASE_METHOD(WatchedRun, "divergence is found right after a change") {
  After(3, {{"a", 2}, {"b", 2}});
  After(6, {{"a", 2}});
  std::string site = "a";
  SECTION("of the schedule") { WatchNewStage(state); }
  SECTION("to a site that returns") { site = "b"; }
  SECTION("to a new site") { site = "c"; }
  for (const double loss : {12.0, 10.9, 10.89, 10.88, 10.87})
    After(1, {{site, loss}});
  CHECK(Divergence(state).ends_with(RollbackAdvice(8)));
}

TEST_CASE_METHOD(WatchedRun, "a resumed run is guarded from its new level") {
  After(3, {{"a", 1}});
  REQUIRE(After(3, {{"a", 4}}));
  Record(PauseChanged{true, "why", /*guard=*/true});
  Record(PauseChanged{false, ""});
  CHECK_FALSE(After(GENERATE(0, 4), {{"a", 4}}));
  CHECK(After(3, {{"a", 100}}));
  CHECK_FALSE(state.guard.dismissed);
}

TEST_CASE_METHOD(WatchedRun, "named sets must rise on average") {
  for (const double second : {3.0, 3.8, 4.2}) {
    CHECK_FALSE(Rises());
    After(1, {{"a", 3}});
    EvaluateSets(3, second);
  }
  CHECK(Rises());
}

TEST_CASE_METHOD(WatchedRun, "one set's rise at another's gain is sound") {
  for (int i = 0; i < 8; ++i) {
    After(1, {{"a", 4 - 0.1 * i}});
    EvaluateSets(4 - 0.1 * i, 4 + 2 * i);
    CHECK(Divergence(state).empty());
  }
  double training = 3, x = 3, y = 18;
  SECTION("until the other set rises too") { x = 4; }
  SECTION("until the training loss rises") { training = 4; }
  SECTION("until its loss is absurd") { y = 100; }
  After(1, {{"a", training}});
  EvaluateSets(x, y);
  CHECK_FALSE(Divergence(state).empty());
}

TEST_CASE_METHOD(WatchedRun, "a version that only guesses is not a good one") {
  After(2, {{"a", 11}});
  After(3, {{"a", 20}});
  CHECK(Divergence(state).ends_with(RollbackAdvice(0)));
}

TEST_CASE_METHOD(WatchedRun, "text is missing only if nobody else holds it") {
  After(1, {{"a1", 1}, {"a2", 1}, {"b", 1}});
  After(1, {{"a1", 1}});
  CHECK(AbsentSites(state) == std::vector<std::string>{"b"});
  Record(WorkerDeparted{"b", Departure::kEvicted, ""});
  CHECK(AbsentSites(state).empty());
}

}  // namespace
}  // namespace diloco
