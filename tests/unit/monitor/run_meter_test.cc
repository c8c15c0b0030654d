#include "coordinator/monitor/run_meter.h"

#include "tests/support/catch.h"
#include "tests/unit/monitor/sample_run.h"

namespace diloco {
namespace {

constexpr double kStart = 720'000;

// Round 7 waits for the workers a and b, which are at step 20 of 50.
StatusReport TrainingStatus() {
  StatusReport status;
  status.phase = RunPhase::kRunning;
  status.train_tokens = 100'000;
  status.fragments.emplace_back().open_round = 7;
  for (const char* name : {"a", "b"}) {
    status.fragments[0].awaited.emplace_back(name, 50);
    WorkerReport& worker = status.workers.emplace_back();
    worker.name = name;
    worker.membership = "active";
    worker.progress.state = "training";
    worker.progress.round = 7;
    worker.progress.window_step = 20;
    worker.progress.step_seconds = 1;
  }
  return status;
}

struct MeteredRun {
  MeteredRun() { Add(SampleCreation(), 0); }
  void Add(const Fact& fact, double at) {
    saved.history.Add(fact, kStart + at);
    meter.Add(fact, kStart + at);
  }
  // Takes 10 s: 6 until the first update, 3 for the rest, 1 for the outer step.
  void AddRound(uint64_t round, double at) {
    const std::vector<Fact> facts = SampleRound(round, 3);
    Add(facts[0], at);
    Add(UpdateCommitted{}, at + 6);
    Add(UpdateCommitted{}, at + 9);
    Add(facts[1], at + 9);
    Add(facts[2], at + 10);
    status.folded_tokens += 1000;
  }
  RunSnapshot Observe(double at) {
    return meter.Observe(status, kStart + at, saved);
  }

  StatusReport status = TrainingStatus();
  SavedHistory saved;
  RunMeter meter{Layout{{}, {FragmentSpec{}}}};
};

TEST_CASE("the headline names the worker that holds up the round, and why") {
  StatusReport status = TrainingStatus();
  status.workers[1].progress.step_seconds = 2;
  CHECK(MakeHeadline(status).text ==
        "Round 7 is under way on 2 workers; furthest behind is b, which is at "
        "step 20 of 50.");
  CHECK_FALSE(MakeHeadline(status).warning);

  status.workers[0].membership = "suspect";
  status.workers[0].since_heard = absl::Seconds(12);
  CHECK_THAT(MakeHeadline(status).text,
             Catch::EndsWith("a, which has not responded for 12 s."));
  CHECK(MakeHeadline(status).warning);

  status.fragments.push_back(status.fragments[0]);
  status.fragments[0].due_step = 25;
  status.fragments[1].awaited = {{"b", 50}};
  status.workers[1].progress.state = "uploading";
  CHECK(MakeHeadline(status).text ==
        "Round 7 of fragment 1 is under way on b, which is uploading its "
        "update.");

  status.fragments[1].awaited.clear();
  CHECK_THAT(MakeHeadline(status).text,
             Catch::EndsWith("more workers; a has not responded for 12 s."));

  status.not_ready = "waiting for disk space";
  CHECK(MakeHeadline(status).text == "Waiting for disk space.");
}

TEST_CASE_METHOD(MeteredRun, "throughput falls with a stall but not a pause") {
  CHECK(std::isnan(Observe(0).tokens_per_second));
  for (int i = 0; i < 10; ++i) AddRound(i + 1, 10 * i);
  const RunSnapshot run = Observe(100);
  CHECK(run.tokens_per_second == 100);
  CHECK(run.seconds_left == 900);
  CHECK(run.progress == 0.1);
  CHECK(run.phases.first_update == 6);
  CHECK(run.phases.other_updates == 3);
  CHECK(run.phases.outer_step == 1);

  SECTION("stall") { CHECK(Observe(170).tokens_per_second == 50); }
  SECTION("pause") {
    Add(PauseChanged{true, "", false}, 100);
    Add(PauseChanged{false, "", false}, 5000);
    status.phase = RunPhase::kPaused;
    CHECK(std::isnan(Observe(5000).seconds_left));
    status.phase = RunPhase::kRunning;
    CHECK(Observe(5005).last_progress == kStart + 5000);
    AddRound(11, 5000);
    CHECK(Observe(5010).tokens_per_second == 100);
  }
}

TEST_CASE_METHOD(MeteredRun, "utilisation does not depend on the step time") {
  // A round is 24 s of steps and one transfer of 6 s. Heartbeats come once a
  // second and count only what has ended.
  const double step = GENERATE(0.1, 0.6, 2.4, 12.0);
  status.workers.resize(1);
  ProgressReport& beat = status.workers[0].progress;
  beat.step_seconds = step;
  RunSnapshot run;
  for (int tick = 0; tick <= 4 * 300; ++tick) {
    const int rounds = tick / 4 / 30;
    beat.train_seconds =
        24 * rounds +
        step * std::floor(std::min(24, tick / 4 % 30) / step + 1e-9);
    beat.transfer_seconds = 6 * rounds;
    run = Observe(tick / 4.0);
  }
  CHECK(run.utilisation == Approx(0.8).margin(0.01));
  CHECK(run.workers[0].activity[Activity::kTransfer] == Approx(60).margin(2));
}

TEST_CASE_METHOD(MeteredRun, "kept steps take no more time than all steps") {
  status.kept_share = GENERATE(0.0, 0.25, 0.9);
  status.workers.resize(1);
  RunSnapshot run;
  for (int second = 0; second <= 60; ++second) {
    status.workers[0].progress.train_seconds = 0.5 * second;
    run = Observe(second);
  }
  CHECK(run.utilisation < 0.9);
  CHECK(run.status.kept_share == std::fmin(status.kept_share, run.utilisation));
}

TEST_CASE_METHOD(MeteredRun, "a transfer behind inner steps costs nothing") {
  RunSnapshot run;
  for (int second = 0; second <= 60; ++second) {
    status.workers[0].progress.train_seconds = 1000 + second;
    status.workers[0].progress.transfer_seconds = 0.5 * second;
    run = Observe(second);
  }
  CHECK(run.workers[0].utilisation == 1);
}

TEST_CASE_METHOD(MeteredRun, "only those that others wait for hold them up") {
  Observe(0);
  Observe(10);
  status.fragments[0].delivered = 1;
  status.fragments[0].awaited = {{"b", 50}};
  const RunSnapshot run = Observe(14);
  CHECK(run.workers[0].holdup_seconds == 0);
  CHECK(run.workers[1].holdup_seconds == 4);
}

TEST_CASE_METHOD(MeteredRun, "metrics leave out unknown values and free text") {
  status.workers[0].progress.state = "free \"text\"\n\xff";
  status.workers[0].progress.grad_norm = INFINITY;
  status.workers[1].membership = "lost";
  MetricsRegistry registry;
  registry.AddCollector([&] { return SnapshotMetrics(Observe(0)); });
  const std::string text = registry.Text();
  CHECK_THAT(text, Catch::Contains("worker_up{worker=\"b\"} 0\n"));
  for (const char* absent : {"free \\\"", "free \"", "mfu_ratio{", "grad_norm{",
                             "age_seconds{worker=\"b\"", "Nan"}) {
    CHECK_THAT(text, !Catch::Contains(absent));
  }
  CHECK(SnapshotJson(Observe(0))["workers"][0]["state"] ==
        "free \"text\"\\x0a\\xff");
}

}  // namespace
}  // namespace diloco
