// Each site's losses on its own validation data.
#include "coordinator/core/site_curve.h"

#include <cmath>
#include <string>
#include <vector>

#include "tests/support/catch.h"
#include "tests/unit/core/core_run.h"

namespace diloco {
namespace {

class RunWithPrivateText : public CoreRun {
 public:
  RunWithPrivateText() {
    policy.site_eval_every = 1;
    policy.train_tokens *= 1000;
    Join("a");
    Join("b");
  }
  void Report(const std::string& name, double loss) {
    REQUIRE(Do(EvalReportEvent{name, version(), kPrivateTextSlice, 4 * loss, 4})
                .status.ok());
  }
  void Round() {
    Deliver("a");
    Deliver("b");
    Fold();
  }
  void Follow(const std::vector<double>& a, const std::vector<double>& b) {
    for (size_t i = 0; i < a.size(); ++i) {
      Report("a", a[i]);
      Report("b", b[i]);
      Round();
    }
  }
};

TEST_CASE("a site sees its own losses, which make no loss of the run") {
  RunWithPrivateText run;
  CHECK_FALSE(run.View("a").site_losses.has_value());
  run.Follow({3, 1, 2}, {6, 5, 4});
  CHECK(run.View("a").site_losses == SiteLosses{3, 0, 1, 1, 2, 2});
  CHECK(run.View("b").site_losses == SiteLosses{6, 0, 4, 2, 4, 2});
  CHECK_FALSE(run.View("").site_losses.has_value());
  CHECK(run.Count<EvalOpened>() == 0);
}

TEST_CASE("a repeated report on private text is recorded once") {
  RunWithPrivateText run;
  run.Report("a", 2);
  run.Report("a", 1);
  CHECK(run.Count<SiteEvaluated>() == 1);
  CHECK(run.View("a").site_losses->best == 2);
}

TEST_CASE("sites are asked for the versions of eval.every") {
  RunWithPrivateText run;
  run.policy.site_eval_every = 2;
  for (const bool due : {true, false, true, false}) {
    CHECK(run.View("a").site_eval.has_value() == due);
    run.Round();
  }
  CHECK(run.View("a").site_eval->version == 4);
  run.policy.site_eval_every = 0;
  CHECK_FALSE(run.View("a").site_eval.has_value());
}

TEST_CASE("a site worsens only by a lasting rise that the others lack") {
  const std::vector<double> falling = {7, 6, 5, 4, 3, 2};
  const std::vector<double> rising = {2, 2.1, 2.2, 2.3, 2.4, 2.5};
  const auto is_worsening = [](const std::vector<double>& own,
                               const std::vector<double>& other) {
    RunWithPrivateText run;
    run.Follow(own, other);
    CHECK_FALSE(IsWorsening(run.state, "b"));
    return IsWorsening(run.state, "a");
  };
  CHECK(is_worsening(rising, falling));
  CHECK(is_worsening({-2, -1.9, -1.8, -1.7, -1.6, -1.5}, falling));
  CHECK(is_worsening(rising, {7, 6, 5, 1, 1.1, 1.05}));
  CHECK(is_worsening({5, 2, 2.9, 2.8, 2.7, 2.6}, falling));
  // All sites overfit.
  CHECK_FALSE(is_worsening(rising, rising));
  CHECK_FALSE(is_worsening(rising, {3, 2, 1.9, 2.1, 2.3, 2.5}));
  // The rise is too small, too short, or follows one lucky result.
  CHECK_FALSE(is_worsening({2, 2, 2.005, 2.01, 2.02, 2.03}, falling));
  CHECK_FALSE(is_worsening({2, 2, 2, 2.4, 2.6, 2.8}, falling));
  CHECK_FALSE(is_worsening({3, 2, 2.2, 2.2, 2.2, 2.2}, falling));
  CHECK_FALSE(
      is_worsening({.988, .962, .973, .89, .943, .976, .897, .924, .92, .903,
                    .937, .951, .972, .943, .991, .947},
                   {16, 15, 14, 13, 12, 11, 10, 9, 8, 7, 6, 5, 4, 3, 2, 1}));
  // The guards report a loss that is not finite.
  CHECK_FALSE(
      is_worsening({2, 2, kNoLoss, kNoLoss, kNoLoss, kNoLoss}, falling));
  // The site is recovering.
  CHECK(is_worsening({2, 2.2, 2.4, 2.6, 2.8, 2.7}, falling));
  CHECK_FALSE(is_worsening({2, 2.2, 2.4, 2.6, 2.8, 2.3}, falling));
}

TEST_CASE("a Python loop that restarts may have harder validation data") {
  RunWithPrivateText run;
  run.Follow({3, 2}, {9, 8});
  run.Do(LeaveEvent{"a", "restart"});
  run.Join("a");
  run.Round();
  run.Follow({4, 4, 4, 4, 4}, {7, 6, 5, 4, 3});
  CHECK_FALSE(IsWorsening(run.state, "a"));
  CHECK(run.View("a").site_losses->best == 2);
}

TEST_CASE("a loss that is not finite is never a site's best") {
  std::optional<SiteCurve> curve;
  AddSiteLoss(curve, 0, std::nan(""));
  AddSiteLoss(curve, 1, 2);
  AddSiteLoss(curve, 2, -kNoLoss);
  CHECK(curve->losses == SiteLosses{kNoLoss, 0, 2, 1, kNoLoss, 2});
}

}  // namespace
}  // namespace diloco
