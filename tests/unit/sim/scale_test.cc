// Automatic deadlines with many workers and with slow links.
#include "tests/support/catch.h"
#include "tests/unit/sim/small_run.h"

namespace diloco::sim {
namespace {

// A link on which `bytes_each` for every parameter take `seconds`.
double LinkRate(const SimulationOptions& options, int bytes_each,
                double seconds) {
  return 8.0 * bytes_each * options.run.layout.elements / seconds;
}

void CheckEveryUpdateCounts(size_t workers) {
  FaultFileSystem fs;
  SimulationOptions options = Options(&fs, static_cast<int>(workers), 4);
  options.run.policy.deadline = std::nullopt;
  options.step_time = absl::Seconds(10);
  for (SimulatedWorker& worker : options.workers) {
    worker.line.bits_per_second = LinkRate(options, 2, 18);
  }
  const auto report = Simulate(std::move(options));
  CAPTURE(report.status());
  REQUIRE(report.ok());
  CHECK(report->rounds.size() == 4);
  for (const RoundRow& row : report->rounds) CHECK(row.updates == workers);
}

TEST_CASE("the deadline allows for the upload queue of 32 workers") {
  CheckEveryUpdateCounts(32);
}

TEST_CASE("the deadline allows for the upload queue of 256 workers",
          "[.long]") {
  CheckEveryUpdateCounts(256);
}

TEST_CASE("a worker whose download outlasts a round still contributes") {
  FaultFileSystem fs;
  SimulationOptions options = Options(&fs, 3, 30);
  options.run.policy.deadline = std::nullopt;
  options.run.policy.late = LatePolicy::kCarry;

  options.workers[2].line.bits_per_second = LinkRate(options, 4, 30);
  const auto report = Simulate(std::move(options));
  REQUIRE(report.ok());
  CHECK(std::count_if(report->rounds.begin() + 3, report->rounds.end(),
                      [](const RoundRow& row) { return row.updates == 3; }) >=
        3);
}

}  // namespace

}  // namespace diloco::sim
