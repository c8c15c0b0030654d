#include "coordinator/core/loss_watch.h"

#include <cmath>

#include "coordinator/core/absence.h"
#include "coordinator/core/loss_verdict.h"
#include "tests/support/catch.h"
#include "tests/unit/core/watched_run.h"

namespace diloco {
namespace {

using Catch::Contains;

void ReturnTo(WatchedRun& run, uint64_t target) {
  LineageStarted lineage;
  lineage.fragments.push_back({target, {}, {}, {}});
  run.Record(lineage);
}

void ChangeKey(WatchedRun& run, const SettingsChanged::Change& change) {
  SettingsChanged changed;
  changed.revision = run.state.settings.revision + 1;
  changed.changes = {change};
  run.Record(changed);
}

TEST_CASE_METHOD(WatchedRun, "most workers' losses must rise five times") {
  CHECK_FALSE(After(10, {{"a", 3}, {"b", 3}}));
  CHECK_FALSE(After(9, {{"a", 3}, {"b", 6}}));
  CHECK_FALSE(After(9, {{"a", 3.5}, {"b", 6}}));
  CHECK_FALSE(After(4, {{"a", 3.6}, {"b", 6}}));
  CHECK(After(1, {{"a", 3.6}, {"b", 6}}));
  CHECK_THAT(Divergence(state).text,
             Contains("roll back to version 9 or earlier"));
  CHECK_FALSE(After(1, {{"a", 3.5}, {"b", 6}}));
}

TEST_CASE_METHOD(WatchedRun, "a level must hold for ten rounds") {
  After(10, {{"a", 4}});
  After(9, {{"a", 2}});
  CHECK_FALSE(After(9, {{"a", 4}}));
}

TEST_CASE_METHOD(WatchedRun,
                 "a rollback ends a verdict and only a guard's pause") {
  const bool by_guard = GENERATE(true, false);
  CHECK(After(5, {{"a", 200}}));
  CHECK_THAT(Divergence(state).text, Catch::EndsWith("roll back to version 0"));
  Record(PauseChanged{true, "why", by_guard});
  ReturnTo(*this, 5);  // A restored backup has the same model.
  CHECK(After(0, {}));
  CHECK(state.paused);
  ReturnTo(*this, 0);
  CHECK_FALSE(After(0, {}));
  CHECK(state.paused != by_guard);
}

TEST_CASE_METHOD(WatchedRun, "only a rollback far back clears the levels") {
  After(12, {{"a", 2}});
  REQUIRE(After(5, {{"a", 4}}));
  const uint64_t target = GENERATE(11, 3);
  ReturnTo(*this, target);
  Arrive("a");
  CHECK(After(8, {{"a", 4}}) == (target == 11));
}

TEST_CASE_METHOD(WatchedRun, "harder data is no divergence, but gets advice") {
  After(10, {{"a", 1}}, 1);
  SECTION("from the coordinator") {
    ChangeKey(*this, {"data.mixture", "code", "prose"});
  }
  SECTION("at the worker") { Arrive("a", 7); }
  CHECK_FALSE(After(13, {{"a", 3}}, 4));
  CHECK(EvaluationRise(state, 0.5).healthy());
  CHECK_THAT(ValidationRising(state).text,
             Contains("from 1 to 4") && Contains("a changed mix of text"));
  CHECK(After(5, {{"a", 4}}));
}

TEST_CASE_METHOD(WatchedRun, "a verdict blames the rate only with evidence") {
  After(10, {{"a", 1}}, 1);
  std::string cause = "the learning rate, unless";
  bool blames_rate = true;
  SECTION("where nothing else is known") {}
  SECTION("not right after new data") {
    Arrive("a", 7);
    After(5, {{"a", 1}}, 1);
    cause = "worker a changed its data";
    blames_rate = false;
  }
  SECTION("but long after it") {
    Arrive("a", 7);
    After(15, {{"a", 1}}, 1);
  }
  SECTION("not where the data repeats, unless it was raised") {
    data_end = 2'000'000;
    cause = "repeating data";
    blames_rate = GENERATE(false, true);
    ChangeKey(*this, {"outer.lr", "0.7", blames_rate ? "3.0" : "0.5"});
  }
  REQUIRE(After(5, {{"a", 1}}, 3.1));
  for (const std::string& verdict :
       {Divergence(state).text, EvaluationRise(state, 0.5).text}) {
    CHECK_THAT(verdict, Contains(cause));
    CHECK(Contains("roll back").match(verdict) == blames_rate);
  }
}

TEST_CASE("fragments do not multiply a spike") {
  WatchedRun run(50'000, 8);
  run.After(10, {{"a", 3}});
  for (uint32_t f = 0; f < 8; ++f) CHECK_FALSE(run.After(1, {{"a", 9}}, 0, f));
}

TEST_CASE_METHOD(WatchedRun, "version 0's loss is a level") {
  Evaluate(0, {{"", text, 3}});
  CHECK_FALSE(After(4, {{"a", 3}}, 9));
  CHECK(After(1, {{"a", 3}}, 9));
  CHECK_THAT(Divergence(state).text, Catch::EndsWith("roll back to version 0"));
}

TEST_CASE_METHOD(WatchedRun, "it is one again after a rollback to it") {
  After(2, {{"a", 3}, {"b", 3}});
  Leave("b");
  Record(WorkerDeparted{"b", Departure::kEvicted, ""});
  ReturnTo(*this, 0);
  Arrive("a");
  Evaluate(0, {{"", text, 3}});
  CHECK(After(5, {{"a", 3}}, 9));
}

TEST_CASE_METHOD(WatchedRun,
                 "a rising version is not good for lack of a level") {
  After(5, {{"a", 3}}, 3);
  Arrive("a");
  for (const double eval : {6.0, 9.0, std::nan("")}) After(1, {{"a", 3}}, eval);
  CHECK_THAT(Divergence(state).text, Contains("roll back to version 5 "));
}

TEST_CASE_METHOD(WatchedRun, "another validation text starts a comparison") {
  After(5, {{"a", 1}}, 1);
  ++text;
  CHECK_FALSE(After(5, {{"a", 1}}, 5));
  CHECK(EvaluationRise(state, 0.5).healthy());
  CHECK(ValidationRising(state).healthy());
  After(1, {{"a", 1}}, 5.6);
  CHECK_FALSE(EvaluationRise(state, 0.5).healthy());
}

TEST_CASE_METHOD(WatchedRun, "a join restarts guard.eval_rise at once") {
  After(10, {{"a", 1}}, 1);
  After(1, {{"a", 1}, {"b", 1}}, 1.6);
  CHECK(EvaluationRise(state, 0.5).healthy());
  After(1, {{"a", 1}, {"b", 1}}, 2.2);
  CHECK_THAT(EvaluationRise(state, 0.5).text, Contains("1.6000 at version 11"));
}

TEST_CASE_METHOD(WatchedRun, "nothing is compared while a site is absent") {
  std::string cause = "worker a was absent";
  if (GENERATE(true, false)) {
    After(6, {{"a", 1}, {"b", 1}}, 1);
    Leave("a");
  } else {
    Record(EpochStarted{state.epoch + 1, "nonce003", 50'000, 2});
    cause = "join.expected";
    if (GENERATE(false, true)) {
      // This job ends before its first round does.
      Arrive("a", 'a');
      Leave("a");
    }
  }
  for (const double eval : {1, 1, 1, 1, 1, 4, 5, 6, 7, 8}) {
    CHECK_FALSE(After(1, {{"b", 1}}, eval));
    CHECK(EvaluationRise(state, 0.5).healthy());
  }
  CHECK_THAT(ValidationRising(state).text, Contains(cause));
  SECTION("except the training loss") { CHECK(After(5, {{"b", 1.7}}, 8)); }
  SECTION("and a loss that is no number") {
    CHECK(After(1, {{"b", 1}}, std::nan("")));
    CHECK_FALSE(EvaluationRise(state, 0.5).healthy());
  }
}

TEST_CASE_METHOD(WatchedRun, "a worker's first rounds back do not count") {
  After(10, {{"a", 1}});
  Leave("a");
  Arrive("a");
  CHECK_FALSE(After(7, {{"a", 3}}));
  CHECK(After(1, {{"a", 3}}));
}

TEST_CASE_METHOD(WatchedRun, "a forgotten text may be relearned slowly") {
  After(10, {{"a", 1}, {"b", 1}});
  Leave("a");
  const bool was_healthy = GENERATE(true, false);
  CHECK_FALSE(After(4, {{"b", was_healthy ? 1 : 3}}));
  Leave("b");
  Arrive("a");
  CHECK(After(12, {{"a", 3}}) != was_healthy);
  CHECK(After(5, {{"a", 3.6}}));
}

TEST_CASE_METHOD(WatchedRun, "a resumed run is guarded from its new level") {
  After(10, {{"a", 1}});
  const double loss = GENERATE(4, 100);
  REQUIRE(After(5, {{"a", loss}}));
  Record(PauseChanged{true, "why", /*guard=*/true});
  Record(PauseChanged{false, ""});
  // An absurd loss stays a finding, but does not pause the run again.
  CHECK(After(3, {{"a", loss}}) == (loss == 100));
  CHECK(state.guard.dismissed == (loss == 100));
  CHECK_FALSE(After(10, {{"a", 4}}));
  CHECK(After(5, {{"a", 5}}));
  CHECK_FALSE(state.guard.dismissed);
}

TEST_CASE_METHOD(WatchedRun, "named sets must rise on average") {
  for (const double second : {3.0, 3.8, 4.2}) {
    CHECK(EvaluationRise(state, 0.5).healthy());
    After(1, {{"a", 3}});
    Evaluate(version(), {{"x", 1, 3}, {"y", 2, second}});
  }
  CHECK_THAT(EvaluationRise(state, 0.5).text, Contains("4.2000 on y"));
}

TEST_CASE_METHOD(WatchedRun, "one set's rise at another's gain is sound") {
  for (int i = 0; i < 12; ++i) {
    After(1, {{"a", 3}});
    Evaluate(version(), {{"x", 1, 3}, {"y", 2, i < 5 ? 3.0 : 9.0}});
    CHECK_FALSE(After(0, {}));
  }
  CHECK_THAT(ValidationRising(state).text, Contains("on y"));
  After(1, {{"a", 3}});
  Evaluate(version(), {{"x", 1, 3}, {"y", 2, 100}});
  CHECK(After(0, {}));
}

TEST_CASE("a Python loop's margins follow the size of its loss") {
  WatchedRun run(/*vocab=*/0);
  const double first = GENERATE(1e-4, 5000.0, -300.0);
  const double size = std::abs(first);
  const double level = first > 0 ? 0.01 * first : first;
  run.After(1, {{"a", first}});
  run.After(10, {{"a", level}});
  CHECK_FALSE(run.After(5, {{"a", level + 0.14 * size}}));
  CHECK(run.After(5, {{"a", level + 0.16 * size}}));
}

TEST_CASE_METHOD(WatchedRun, "text is missing only if nobody else holds it") {
  After(1, {{"a1", 1}, {"a2", 1}, {"b", 1}});
  After(2, {{"a1", 1}});
  CHECK(AbsentSites(state).empty());
  After(1, {{"a1", 1}});
  CHECK(AbsentSites(state) == std::vector<std::string>{"b"});
  Record(WorkerDeparted{"b", Departure::kEvicted, ""});
  CHECK(AbsentSites(state).empty());
}

TEST_CASE_METHOD(WatchedRun,
                 "text is missing only since its last holder left") {
  After(1, {{"a1", 1}, {"a2", 1}, {"b", 1}});
  After(12, {{"a1", 1}});
  Record(WorkerDeparted{"a1", Departure::kLeft, ""});
  using Rounds = std::map<std::string, uint64_t>;
  CHECK(RoundsWithoutText(state) == Rounds{{"a1", 0}, {"a2", 0}, {"b", 12}});
  After(4, {{"b", 1}});
  CHECK(RoundsWithoutText(state) == Rounds{{"a1", 4}, {"a2", 4}});
}

}  // namespace
}  // namespace diloco
