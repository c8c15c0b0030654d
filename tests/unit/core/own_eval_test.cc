// Validation losses that workers report on their own data.
#include <cmath>
#include <string>

#include "common/protocol/own_evaluation.h"
#include "tests/support/catch.h"
#include "tests/unit/core/core_run.h"

namespace diloco {
namespace {

class SelfEvaluatingRun : public CoreRun {
 public:
  SelfEvaluatingRun() {
    Join("a");
    Join("b");
    Round();
  }
  absl::Status Report(const std::string& name, uint64_t of, double loss,
                      uint64_t tokens = 1) {
    const double sum = loss * static_cast<double>(tokens);
    return Do(EvalReportEvent{name, of, kOwnSlice, sum, tokens}).status;
  }
  void Round() {
    Deliver("a");
    Deliver("b");
    Fold();
  }
};

TEST_CASE("own losses are averaged by tokens before the guard sees them") {
  SelfEvaluatingRun run;
  run.policy.guard_eval_rise = 0.5;
  REQUIRE(run.Report("a", 1, -1).ok());
  REQUIRE(run.View("b").evals.empty());
  REQUIRE_FALSE(run.state.last_eval.has_value());
  REQUIRE(run.Report("b", 1, 3, 3).ok());
  REQUIRE(run.state.last_eval->loss == 2);
  run.Round();
  REQUIRE(run.Report("b", 2, 3, 3).ok());
  REQUIRE(run.Report("a", 2, -1).ok());
  REQUIRE_FALSE(run.state.paused);
  run.Round();
  REQUIRE(run.Report("b", 3, 4, 3).ok());
  REQUIRE(run.Report("a", 3, -1).ok());
  REQUIRE(run.state.paused);
}

TEST_CASE("nothing waits for a worker that reports no loss of its own") {
  SelfEvaluatingRun run;
  REQUIRE(run.Report("a", 1, 2).ok());
  SECTION("the next round ends") { run.Round(); }
  SECTION("it leaves") { run.Do(LeaveEvent{"b", "done"}); }
  REQUIRE_FALSE(run.state.eval.has_value());
  REQUIRE(run.state.last_eval->loss == 2);
  REQUIRE(run.state.last_eval->tokens == 1);
}

TEST_CASE("a mean that lacks one of the usual workers is dropped") {
  SelfEvaluatingRun run;
  run.policy.guard_eval_rise = 0.5;
  REQUIRE(run.Report("a", 1, 1).ok());
  REQUIRE(run.Report("b", 1, 3).ok());
  run.Round();
  REQUIRE(run.Report("b", 2, 3).ok());
  run.Round();
  REQUIRE(run.Count<EvalAbandoned>() == 1);
  REQUIRE(run.state.last_eval->version == 1);
  REQUIRE_FALSE(run.state.paused);
  SECTION("a rise of the whole mean still pauses the run") {
    REQUIRE(run.Report("a", 3, 2).ok());
    REQUIRE(run.Report("b", 3, 4).ok());
  }
  SECTION("so does one loss that is no number") {
    REQUIRE(run.Report("a", 3, std::nan("")).ok());
    run.Round();
    run.Tick();
  }
  REQUIRE(run.state.paused);
}

TEST_CASE("a site that stops validating does not block the others' results") {
  SelfEvaluatingRun run;
  REQUIRE(run.Report("a", 1, 1).ok());
  REQUIRE(run.Report("b", 1, 3).ok());
  run.Round();
  for (const uint64_t expected : {1, 1, 4, 5}) {
    REQUIRE(run.Report("b", run.version(), 3).ok());
    run.Round();
    CHECK(run.state.last_eval->version == expected);
  }
}

TEST_CASE("the guard starts afresh when other workers evaluate") {
  SelfEvaluatingRun run;
  run.policy.guard_eval_rise = 0.5;
  REQUIRE(run.Report("a", 1, 1).ok());
  run.Round();
  REQUIRE(run.Report("a", 2, 1).ok());
  REQUIRE(run.Report("b", 2, 3).ok());
  REQUIRE(run.state.last_eval->loss == 2);
  REQUIRE_FALSE(run.state.paused);
  run.Round();
  REQUIRE(run.Report("b", 3, 3).ok());
  run.Do(LeaveEvent{"a", "done"});
  REQUIRE(run.state.last_eval->loss == 3);
  REQUIRE_FALSE(run.state.paused);
}

TEST_CASE("an own loss that is repeated or impossible is refused") {
  SelfEvaluatingRun run;
  REQUIRE(absl::IsInvalidArgument(run.Report("a", 2, 1)));
  REQUIRE(absl::IsInvalidArgument(run.Report("a", 1, 1, 0)));
  REQUIRE(run.Report("a", 1, 1).ok());
  REQUIRE(absl::IsFailedPrecondition(run.Report("a", 1, 2)));
}

TEST_CASE("a loss that the mean cannot take still extends its site's curve") {
  SelfEvaluatingRun run;
  REQUIRE(run.Report("a", 1, 1).ok());
  SECTION("it is late") { REQUIRE(run.Report("b", 0, 2).ok()); }
  SECTION("the run has a validation shard") {
    run.policy.eval_windows = 2;
    REQUIRE(run.Report("b", 1, 2).ok());
  }
  CHECK(run.Count<EvalReported>() == 1);
  CHECK(run.View("b").site_losses->newest == 2);
}

}  // namespace
}  // namespace diloco
