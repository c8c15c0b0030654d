// Tests the steps that a worker trains in flight under `merge: slip`.
#include "common/tensor/part_file.h"
#include "tests/component/agent/virtual_run.h"
#include "tests/support/fault_file_system.h"

namespace diloco {
namespace {

TEST_CASE("a repeated take gives the same file, and keeps the later steps") {
  const Fixture fixture(1);
  const auto n = static_cast<size_t>(fixture.layout.elements);
  FakeTrainer trainer(fixture.layout, 0.5F);
  FaultFileSystem fs;
  const auto digest = [&](bool again) {
    const auto file = fs.OpenForWrite("update");
    const auto ticket = trainer.Take(
        0,
        {.keep = !again, .feedback = Trainer::Feedback::kOn, .again = again});
    REQUIRE((file.ok() && ticket.ok()));
    return trainer.WriteUpdate(*ticket, {Codec::kInt4}, **file).value();
  };
  REQUIRE(trainer.Load(0, std::vector<float>(n, 1)).ok());
  CHECK(absl::IsFailedPrecondition(trainer.Take(0, {.again = true}).status()));
  REQUIRE(trainer.Advance(0, std::vector<float>(n, -3)).ok());
  const Digest first = digest(false);
  REQUIRE(trainer.Advance(0, std::vector<float>(n, -0.5F)).ok());
  CHECK((digest(true) == first));
  REQUIRE(
      trainer
          .Adopt(0, std::vector<float>(n, 8), Trainer::MergeMode::kMixTaken, 0)
          .ok());
  std::vector<float> local(n);
  REQUIRE(trainer.ReadLocal(0, absl::MakeSpan(local)).ok());
  CHECK(local == std::vector<float>(n, 8.5F));
}

TEST_CASE("a merge keeps what was trained since the take") {
  const Fixture fixture(1);
  const auto n = static_cast<size_t>(fixture.layout.elements);
  const float mix = GENERATE(0.0F, 0.25F);
  FakeTrainer trainer(fixture.layout, 0.5F);
  REQUIRE(trainer.Load(0, std::vector<float>(n, 1)).ok());
  const std::vector<float> theta(n, 8);
  const auto merge = [&] {
    return trainer.Adopt(0, theta, Trainer::MergeMode::kMixTaken, mix);
  };
  CHECK(absl::IsFailedPrecondition(merge()));
  REQUIRE(trainer.Advance(0, std::vector<float>(n, -3)).ok());
  REQUIRE(trainer.Take(0, {.copy = GENERATE(false, true), .keep = true}).ok());
  REQUIRE(trainer.Advance(0, std::vector<float>(n, -0.5F)).ok());
  // A version from before the worker's own round leaves its values alone.
  REQUIRE(
      trainer.Adopt(0, std::vector<float>(n, 2), Trainer::MergeMode::kMix, 1)
          .ok());
  REQUIRE(merge().ok());
  std::vector<float> local(n);
  REQUIRE(trainer.ReadLocal(0, absl::MakeSpan(local)).ok());
  CHECK(local == std::vector<float>(n, mix * 4 + (1 - mix) * 8 + 0.5F));
  CHECK(absl::IsFailedPrecondition(merge()));
}

TEST_CASE("slip discards at most its overlap of each worker's steps") {
  Fixture fixture(2);
  fixture.settings.merge = MergeMode::kSlip;
  fixture.settings.overlap = fixture.policy.overlap = GENERATE(0U, 2U);
  fixture.policy.merge = MergeMode::kSlip;
  fixture.policy.interval = 20;
  fixture.policy.quorum = GENERATE(0U, 1U);
  // Without a last call in time, the faster worker runs far ahead.
  fixture.policy.grace = absl::Seconds(GENERATE(0, 60));
  fixture.policy.train_tokens = fixture.settings.train.tokens = 100'000;
  std::array<std::atomic<uint64_t>, 2> steps = {};
  VirtualRun run(fixture);
  for (int i = 0; i < 2; ++i) {
    run.AddWorker(
        i, absl::Milliseconds(i == 0 ? 500 : 700),
        [&steps, i](FakeTrainer& trainer) { trainer.CountSteps(&steps[i]); });
  }
  run.Until([&] { return run.Status().fragments[0].version == 12; });
  for (int i = 0; i < 2; ++i) {
    const WorkerReport worker = run.Status().workers[i];
    CHECK(worker.rounds_folded == 12);
    // An interval and its overlap may be under way, and the probe took 4 steps.
    const uint64_t overlap = fixture.settings.overlap;
    CHECK(steps[i] <= worker.tokens_folded / 8 + 12 * overlap + 20 + 4);
  }
}

}  // namespace
}  // namespace diloco
