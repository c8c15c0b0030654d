// Evaluations of theta by the workers, and how their results arrive.

#include "absl/cleanup/cleanup.h"
#include "tests/component/agent/agent_run.h"

namespace diloco {
namespace {

// Theta's loss as the fake trainers tell it, of the last version.
double RunAndEvaluate(Fixture& fixture, Worker& a, Worker& b) {
  fixture.StartCoordinator();
  a.Start();
  b.Start();
  a.Join();
  b.Join();
  INFO(a.status.ToString() << " " << b.status.ToString());
  REQUIRE(a.status.ok());
  REQUIRE(b.status.ok());
  const StatusReport status = fixture.Status();
  REQUIRE(status.phase == RunPhase::kFinished);
  REQUIRE(status.eval.has_value());
  REQUIRE(status.eval->version == 6);
  return status.eval->loss;
}

TEST_CASE("each worker downloads only its slice of the validation shard") {
  constexpr uint64_t kSequences = 2048;
  Fixture fixture(2);
  fixture.policy.eval_every = 1;
  fixture.policy.eval_windows = kSequences;
  fixture.eval_shard = fixture.dir.File("valid.bin");
  std::string shard;
  for (uint64_t i = 0; i <= kSequences * fixture.settings.train.seq_len; ++i)
    shard += std::string("\1\0", 2);
  REQUIRE(WriteFileAtomic(FileSystem::Posix(), fixture.eval_shard, shard).ok());
  Worker a(fixture, 0), b(fixture, 1);
  RunAndEvaluate(fixture, a, b);
  const std::string copy =
      ReadFile(FileSystem::Posix(), JoinPath(a.options.scratch, "eval-1.bin"))
          .value_or("");
  REQUIRE(copy.size() == shard.size());
  const size_t needed = shard.size() / 2 + 1;
  CHECK(copy.substr(0, needed) == shard.substr(0, needed));
  CHECK(copy[shard.size() - 2] == 0);
}

TEST_CASE("a validation shard that was changed during the run is not used") {
  Fixture fixture(1);
  fixture.EvaluateEveryVersion(4);
  fixture.StartCoordinator();
  std::string shard = *ReadFile(FileSystem::Posix(), fixture.eval_shard);
  shard[0] = 1;
  REQUIRE(WriteFileAtomic(FileSystem::Posix(), fixture.eval_shard, shard).ok());
  Worker worker(fixture, 0);
  worker.Start();
  worker.Join();
  CHECK(absl::IsDataLoss(worker.status));
}

TEST_CASE("a result that is not taken at once is sent again, not computed") {
  Fixture calm(2);
  calm.EvaluateEveryVersion(4);
  Worker calm_a(calm, 0), calm_b(calm, 1);
  const double expected = RunAndEvaluate(calm, calm_a, calm_b);

  const auto code = GENERATE(absl::StatusCode::kUnavailable,
                             absl::StatusCode::kDeadlineExceeded,
                             absl::StatusCode::kResourceExhausted);
  Fixture fixture(2);
  fixture.EvaluateEveryVersion(4);
  Worker a(fixture, 0), b(fixture, 1);
  std::atomic<int> evaluations{0};
  // The last version, whose slices must be in before the run is finished.
  a.options.after_apply = [&](uint64_t version, Trainer&) {
    if (version != 6) return;
    a.port.FailEvals(code, 3);
    evaluations = 0;
  };
  a.prepare = [&](FakeTrainer& trainer) {
    trainer.CountEvaluations(&evaluations);
  };
  REQUIRE(RunAndEvaluate(fixture, a, b) == expected);
  // Two windows, two a batch.
  REQUIRE(evaluations == 1);
}

TEST_CASE("a result is sent before the update that would abandon it") {
  Fixture fixture(1);
  fixture.EvaluateEveryVersion(4);
  Worker worker(fixture, 0);
  uint64_t evaluated = 0;
  worker.options.after_apply = [&](uint64_t version, Trainer&) {
    if (version == 2) worker.port.FailEvals(absl::StatusCode::kUnavailable, 1);
    if (version == 3) evaluated = fixture.Status().eval.value().version;
  };
  // The round follows the failed report, and is over before the next beat.
  worker.prepare = [&](FakeTrainer& trainer) {
    trainer.SpendBeforeStep([&] {
      while (worker.port.will_fail_eval()) std::this_thread::yield();
    });
  };
  fixture.StartCoordinator();
  worker.Start();
  worker.Join();
  REQUIRE(worker.status.ok());
  REQUIRE(evaluated == 2);
}

TEST_CASE("a report that hangs does not hold up a stopping worker's update") {
  Fixture fixture(1);
  fixture.EvaluateEveryVersion(4);
  Worker worker(fixture, 0);
  const absl::Cleanup release = [&] { worker.port.set_evals_held(false); };
  bool holding = false;
  worker.options.after_apply = [&](uint64_t version, Trainer&) {
    if (version == 2) worker.port.set_evals_held(holding = true);
  };
  worker.prepare = [&](FakeTrainer& trainer) {
    trainer.SpendBeforeStep([&] { worker.stop = holding; });
  };
  fixture.StartCoordinator();
  worker.Start();
  fixture.AwaitVersion(3);
  CHECK(fixture.Status().eval.value().version == 1);
  worker.port.set_evals_held(false);
  worker.Join();
  REQUIRE(worker.status.ok());
}

TEST_CASE("evaluations change nothing in training") {
  Fixture calm(2);
  const Digest expected = RunToEnd(calm, 2);
  Fixture fixture(2);
  fixture.EvaluateEveryVersion(4);
  Worker a(fixture, 0), b(fixture, 1);
  RunAndEvaluate(fixture, a, b);
  REQUIRE(fixture.Status().fragments[0].digest == expected);
}

}  // namespace
}  // namespace diloco
