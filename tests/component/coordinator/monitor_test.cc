#include "coordinator/monitor/monitor.h"

#include <future>
#include <memory>

#include "absl/time/clock.h"
#include "tests/component/coordinator/test_run.h"
#include "tests/support/catch.h"

namespace diloco {
namespace {

// Returns the page's status once its warning is as wanted, or null.
nlohmann::json AwaitPageWarning(const RunMonitor& monitor, bool wanted) {
  for (int attempt = 0; attempt < 3000; ++attempt) {
    nlohmann::json status =
        nlohmann::json::parse(monitor.Serve("/api/status")->body);
    if (!status.is_null() && status["warning"] == wanted) return status;
    absl::SleepFor(absl::Milliseconds(20));
  }
  return nullptr;
}

TEST_CASE("the status page stays live while the sequencer is stuck") {
  TestRun run(1);
  REQUIRE(run.Start().ok());
  MetricsRegistry registry;
  RunMonitor monitor(&registry);
  monitor.Start(run.coordinator.get());
  REQUIRE(AwaitPageWarning(monitor, false).is_object());

  // The callback runs on the sequencer's thread, and holds it.
  std::promise<void> release;
  run.coordinator->GetEvents(0, absl::ZeroDuration(),
                             [released = release.get_future().share()](
                                 const auto&) { released.wait(); });
  run.fs.set_space(run.fs.bytes_used() + 1234);
  nlohmann::json stuck = AwaitPageWarning(monitor, true);
  CHECK(stuck["disk_free_bytes"] == 1234);
  CHECK_THAT(stuck["headline"].dump(), Catch::Contains("not processing"));

  run.fs.set_space(UINT64_MAX);
  release.set_value();
  CHECK(AwaitPageWarning(monitor, false).is_object());
}

}  // namespace
}  // namespace diloco
