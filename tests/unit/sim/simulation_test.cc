#include "tests/sim/simulation.h"

#include <set>

#include "absl/strings/str_cat.h"
#include "common/base/logging.h"
#include "tests/sim/shrink.h"
#include "tests/support/catch.h"
#include "tests/support/logged_by.h"

namespace diloco::sim {
namespace {

SimResult RunQuiet(const SimOptions& options, const Plan& plan,
                   std::string* trace = nullptr) {
  SetLogLevel(static_cast<LogLevel>(static_cast<int>(LogLevel::kError) + 1));
  Trace record;
  if (trace != nullptr) {
    record = [trace](Instant at, const std::string& who,
                     const std::string& what) {
      absl::StrAppend(trace, Stamp(at), " ", who, ": ", what, "\n");
    };
  }
  const SimResult result = Simulation(options, plan, record).Run();
  SetLogLevel(LogLevel::kInfo);
  return result;
}

SimResult RunQuiet(const SimOptions& options, std::string* trace = nullptr) {
  return RunQuiet(options, DrawPlan(options), trace);
}

TEST_CASE("C6.8 without faults every round is folded, and nothing is lost") {
  SimOptions options;
  options.workers = 2;
  options.rounds = 6;
  options.faults_per_hour = 0;
  const SimResult result = RunQuiet(options);
  REQUIRE(result.broken == "");
  REQUIRE(result.version == 6);
  REQUIRE(result.tokens_folded == result.tokens_made);
}

TEST_CASE("a seed replays exactly, faults and all") {
  SimOptions options;
  options.seed = 11;
  options.rounds = 8;
  options.faults_per_hour = 125;
  std::string first;
  std::string second;
  const SimResult a = RunQuiet(options, &first);
  const SimResult b = RunQuiet(options, &second);
  REQUIRE(a.broken == "");
  REQUIRE(first == second);
  REQUIRE(a.digest == b.digest);
  REQUIRE(first.find("plan: ") != std::string::npos);
}

TEST_CASE("a transfer outlasts the loss, repeat or damage of any message") {
  SimOptions options;
  options.workers = 1;
  options.rounds = 4;
  options.faults_per_hour = 0;
  options.preset = &RowOf(Preset::kDiloco);
  options.store = GENERATE(false, true);
  Plan plan = DrawPlan(options);
  const SimResult calm = RunQuiet(options, plan);
  Fault& fault = plan.faults.emplace_back();
  fault.kind = GENERATE(FaultKind::kLostRequest, FaultKind::kLostReply,
                        FaultKind::kRepeated, FaultKind::kCorrupted);
  fault.at = calm.took / 3;
  fault.worker = 0;
  fault.lasts = absl::Milliseconds(50);
  for (const Message message :
       {Message::kBegin, Message::kWrite, Message::kFinish, Message::kRead}) {
    // A store's slices do not pass the coordinator.
    if (options.store &&
        (message == Message::kBegin || message == Message::kWrite ||
         fault.kind == FaultKind::kCorrupted))
      continue;
    fault.message = message;
    INFO(Describe(fault));
    const SimResult result = RunQuiet(options, plan);
    CHECK(result.broken == "");
    // The retry takes time, which shows that the fault has struck.
    if (fault.kind != FaultKind::kRepeated) CHECK(result.took != calm.took);
    CHECK(result.digest == calm.digest);
    CHECK(result.tokens_folded == result.tokens_made);
  }
}

// The worker is cut off in the middle of a window, and returns after its data
// has been leased to the others.
TEST_CASE("a worker drops its steps on data that went to others") {
  SimOptions options;
  options.workers = 3;
  options.rounds = 12;
  options.faults_per_hour = 0;
  options.preset = &RowOf(Preset::kDiloco);
  for (int dropped = 0; dropped < 3; ++options.seed) {
    CAPTURE(options.seed);
    REQUIRE(options.seed < 200);
    Plan plan = DrawPlan(options);
    if (plan.policy.files == nullptr) continue;
    plan.faults = {{.kind = FaultKind::kCut,
                    .at = 0.13 * plan.nominal,
                    .worker = 0,
                    .lasts = 0.6 * plan.nominal}};
    SimResult result;
    const std::string log = testing::LoggedBy(
        [&] { result = Simulation(options, plan, Trace()).Run(); });
    CHECK(result.broken == "");
    if (log.find("data was reassigned while it was away") != std::string::npos)
      ++dropped;
  }
}

// Each outer step overshoots. Later every update is rejected as infinite, and
// the run would never end.
TEST_CASE("a run that diverges ends with the coordinator's verdict") {
  SimOptions options;
  options.seed = 92;
  options.workers = 8;
  options.fragments = 3;
  options.rounds = 12;
  options.faults_per_hour = 0;
  Plan plan = DrawPlan(options);
  plan.policy.step.lr = 20;
  const SimResult result = RunQuiet(options, plan);
  CHECK(result.broken == "");
  CHECK_THAT(result.verdict, Catch::StartsWith("the run is diverging"));
}

TEST_CASE("a run whose workers stay away is reported, and then continues") {
  SimOptions options;
  options.workers = 2;
  options.rounds = 3;
  options.faults_per_hour = 0;
  Plan plan = DrawPlan(options);
  for (int worker = 0; worker < options.workers; ++worker) {
    plan.faults.push_back({.kind = FaultKind::kWorkerLosesScratch,
                           .at = absl::Seconds(20),
                           .worker = worker,
                           .lasts = absl::Minutes(12)});
  }
  std::string trace;
  const SimResult result = RunQuiet(options, plan, &trace);
  CHECK(result.broken == "");
  CHECK(result.verdict == "");
  CHECK_THAT(trace, Catch::Contains("no worker has trained for 10 minutes"));
}

// Its last checkpoint must not pass the old model off as the restored run's.
TEST_CASE("a worker whose disk fails as it rejoins a restored run recovers") {
  SimOptions options;
  options.workers = 2;
  options.rounds = 4;
  options.faults_per_hour = 0;
  options.operations = 1;
  Plan plan = DrawPlan(options);
  const Instant restored = 0.7 * plan.nominal;
  plan.faults = {
      {.kind = FaultKind::kBackup, .at = absl::Seconds(5), .lasts = {}},
      {.kind = FaultKind::kRestore, .at = restored, .lasts = absl::Minutes(1)},
      // The second is that of the directory, after the new identity.
      {.kind = FaultKind::kFailedSync,
       .at = restored + absl::Seconds(59),
       .worker = 0,
       .lasts = {},
       .n = 2}};
  const SimResult result = RunQuiet(options, plan);
  CHECK(result.broken == "");
  CHECK(result.operations.restores == 1);
}

// Their snapshots get a stored change pruned whose round's updates are kept.
TEST_CASE("a run can be backed up after two rollbacks") {
  SimOptions options;
  options.seed = 2064;
  options.workers = 4;
  options.fragments = 3;
  options.rounds = 5;
  options.operations = 12;
  options.only = {1, 7, 9, 12};
  const SimResult result = RunQuiet(options);
  CHECK(result.broken == "");
  CHECK(result.operations.rollbacks == 2);
  CHECK(result.operations.backups == 1);
}

TEST_CASE("a list of faults shrinks to the shortest that still fails") {
  std::vector<size_t> all;
  for (size_t i = 0; i < 100; ++i) all.push_back(i);
  int tries = 0;
  const auto fails = [&](const std::vector<size_t>& kept) {
    ++tries;
    const std::set<size_t> set(kept.begin(), kept.end());
    return set.count(17) != 0 && set.count(18) != 0 && set.count(93) != 0;
  };
  REQUIRE(Shrink(all, fails) == std::vector<size_t>{17, 18, 93});
  REQUIRE(tries < 150);
  REQUIRE(Shrink(all, [](const std::vector<size_t>&) { return true; }).empty());
}

// The first seed at which the simulation finds the planted defect, shrunk.
std::vector<size_t> FindAndShrink(Plant plant, const std::string& told) {
  SimOptions options;
  options.workers = 3;
  options.rounds = 10;
  options.faults_per_hour = 125;
  options.plant = plant;
  for (options.seed = 1; options.seed < 40; ++options.seed) {
    const SimResult result = RunQuiet(options);
    if (result.broken.empty()) continue;
    INFO(result.broken);
    REQUIRE(result.broken.find(told) != std::string::npos);
    std::vector<size_t> all;
    const std::vector<Fault> faults = DrawPlan(options).faults;
    for (size_t i = 0; i < faults.size() && faults[i].at <= result.took; ++i) {
      all.push_back(i);
    }
    return Shrink(all, [options](const std::vector<size_t>& kept) {
      SimOptions tried = options;
      tried.only = kept;
      return !RunQuiet(tried).broken.empty();
    });
  }
  FAIL("not found");
  return {};
}

TEST_CASE("C6.1 an update that counts twice is found, with no fault at all") {
  REQUIRE(FindAndShrink(Plant::kCountTwice, "offers ").empty());
}

TEST_CASE("C6.4 a divisor that is not the accepted weight is found") {
  REQUIRE(FindAndShrink(Plant::kWrongWeight, "weighs the update").empty());
}

TEST_CASE("C7.1 fsyncs that do nothing are found, by one power cut") {
  REQUIRE(FindAndShrink(Plant::kSkipFsync, "the ").size() == 1);
}

TEST_CASE("C7.3 momentum that a restart forgets is found, by a few faults") {
  const std::vector<size_t> few =
      FindAndShrink(Plant::kForgetMomentum, "a clean replay gives");
  REQUIRE(!few.empty());
  REQUIRE(few.size() <= 3);
}

}  // namespace
}  // namespace diloco::sim
