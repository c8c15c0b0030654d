// Workers that are busy for long without a result, whatever the rounds do.
#include "coordinator/runtime/stuck_findings.h"

#include <functional>
#include <string>
#include <vector>

#include "common/transfer/store_news.h"
#include "tests/support/catch.h"

namespace diloco {
namespace {

// Whether a worker in `state` is named after `minutes`, in each of which its
// heartbeats add some bytes and `change` is applied.
bool IsNamed(const std::string& state, int minutes,
             const std::function<void(ProgressReport&)>& change = nullptr) {
  std::vector<WorkerReport> workers(1);
  workers[0].name = "w";
  workers[0].membership = "active";
  workers[0].progress.state = state;
  StuckFindings stuck;
  for (int minute = 0; minute <= minutes; ++minute) {
    workers[0].progress.bytes_sent += 10'000;
    if (change) change(workers[0].progress);
    stuck.Observe(workers, Soft(), absl::Minutes(minute));
  }
  return !stuck.findings().empty() && stuck.findings()[0].worker == "w";
}

TEST_CASE("a busy worker without steps or bytes is named after five minutes") {
  for (const char* state : {"training", "uploading", "downloading"}) {
    CHECK(!IsNamed(state, 4));
    CHECK(IsNamed(state, 5));
    CHECK(IsNamed(state, 60));
  }
}

TEST_CASE("a worker that waits, steps or transfers is not named") {
  CHECK(!IsNamed("waiting", 60));
  CHECK(!IsNamed("training", 60, [](auto& now) { ++now.inner_steps; }));
  CHECK(!IsNamed("training", 14, [](auto& now) { now.step_seconds = 60; }));
  CHECK(!IsNamed("downloading", 60,
                 [](auto& now) { now.bytes_received += 500'000; }));
}

TEST_CASE("a worker is named while a layer of its mixture has collapsed") {
  for (const int layers : {0, 1}) {
    CHECK(IsNamed("training", 0, [layers](ProgressReport& now) {
            now.metrics[kCollapsedLayersMetric] = layers;
          }) == (layers > 0));
  }
}

TEST_CASE("a worker that the store keeps failing is named until it recovers") {
  std::vector<WorkerReport> workers(1);
  workers[0].name = "w";
  workers[0].membership = "active";
  StoreNews news;
  StuckFindings stuck;
  const auto findings = [&](bool up, const absl::Status& outcome) {
    news.Note(up, outcome);
    workers[0].progress.store_trouble = news.Take().trouble;
    stuck.Observe(workers, Soft(), absl::ZeroDuration());
    return stuck.findings().size();
  };
  const absl::Status refused = absl::FailedPreconditionError("HTTP 413");
  CHECK(findings(true, refused) == 0);
  CHECK(findings(true, refused) == 0);
  REQUIRE(findings(true, refused) == 1);
  CHECK(stuck.findings()[0].kind == HealthFinding::kStore);
  CHECK_THAT(
      stuck.findings()[0].text,
      Catch::Contains("worker w") && Catch::Contains("uploads fail: HTTP 413"));
  CHECK(findings(false, absl::OkStatus()) == 1);
  CHECK(findings(true, absl::OkStatus()) == 0);
}

TEST_CASE("a joiner whose first step takes minutes is named") {
  CHECK(!IsNamed("probing", 1));
  CHECK(IsNamed("probing", 2));
  CHECK(!IsNamed("probing", 9, [](auto& now) { ++now.window_step; }));
}

}  // namespace
}  // namespace diloco
