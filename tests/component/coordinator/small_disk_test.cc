// A run must continue on any disk that has the least room that `plan` states.
#include <algorithm>
#include <string>
#include <vector>

#include "absl/strings/str_cat.h"
#include "coordinator/aggregate/outer_rules.h"
#include "tests/component/coordinator/spread_run.h"

namespace diloco {
namespace {

enum class RoundForm { kWhole, kPipelined, kStreaming };

// The losses fall, so the guards keep the model before the newest one.
struct SmallDiskRun : SpreadRun {
  static constexpr uint64_t kLastRound = 20;

  SmallDiskRun(RoundForm form, Codec up, Codec down) {
    const int fragments = form == RoundForm::kWhole ? 1 : kParts;
    std::vector<TensorDecl> tensors;
    tensors.reserve(fragments);
    for (int i = 0; i < fragments; ++i) {
      tensors.push_back({absl::StrCat("w", i),
                         {256 / fragments, 128},
                         TensorClass::kMatrix,
                         true,
                         i});
    }
    options.layout = BuildLayout(tensors, fragments).value();
    options.policy.whole_rounds = form == RoundForm::kPipelined;
    options.spread_snapshots = form == RoundForm::kPipelined;
    options.policy.codec_up = options.settings.codec_up = up;
    options.settings.codec_down = down;
    options.policy.deadline = options.policy.lease = absl::Hours(9999);
    options.image_every = 100;
    options.keep_free_bytes = 0;
    Begin();
  }

  uint64_t ModelBytes(Codec codec = Codec::kFp32) const {
    return PartFileBytes(codec, options.layout.elements);
  }
  // As DiskNeed::least, on a file system without blocks. It has room for the
  // guards' model, whose fragments may be from two rounds.
  uint64_t LeastDisk() const {
    const Codec down = options.settings.codec_down;
    const uint64_t copies =
        1 + OuterStateLayout(options.policy.step.optimizer, down, 0).copies();
    return 3 * workers.size() * ModelBytes(options.policy.codec_up) +
           3 * ModelBytes(down) + 5 * copies * ModelBytes() +
           kLastRound * 1500 * options.layout.fragments.size();
  }

  // An upload that finds the disk full is left for the next call.
  void DeliverRound(uint64_t round) {
    for (const std::string& worker : workers) {
      const RunView view = View(worker).value_or(RunView());
      for (const LeaseView& lease : view.leases) {
        if (lease.delivered || lease.round != round) continue;
        TestUpdate update = UpdateOf(lease, Values(worker, round, 1));
        update.value.loss = 5 - 0.1 * static_cast<double>(round);
        Deliver(worker, update).IgnoreError();
      }
    }
  }
  bool Finishes(uint64_t round) {
    return Eventually([&] {
      DeliverRound(round);
      // The coordinator looks at the free space again once time has passed.
      if (!coordinator->NotReady().empty()) clock.Advance(absl::Minutes(1));
      return std::ranges::all_of(Status().fragments, [&](const auto& fragment) {
        return fragment.version >= round;
      });
    });
  }
};

// `spare` is the disk's further room, in thirds of the model.
void TrainOnSmallDisk(int spare) {
  const RoundForm form =
      GENERATE(RoundForm::kWhole, RoundForm::kPipelined, RoundForm::kStreaming);
  const Codec up = GENERATE(Codec::kFp32, Codec::kInt4);
  const Codec down = GENERATE(Codec::kFp32, Codec::kInt4);
  CAPTURE(form, up, down, spare);
  SmallDiskRun run(form, up, down);
  run.fs.set_space(run.LeastDisk() + spare * run.ModelBytes() / 3);
  run.Pause(false);
  for (uint64_t round = 1; round <= SmallDiskRun::kLastRound; ++round) {
    const bool finished = run.Finishes(round);
    INFO("round " << round << ": " << run.coordinator->NotReady());
    REQUIRE(finished);
  }
  run.End();
  CHECK_THAT(run.Problems(kStateDir), Catch::Matchers::Equals(""));
  run.fs.set_space(UINT64_MAX);
  CHECK(run.Start().ok());
}

TEST_CASE("a run on a small disk never waits for files that it may delete") {
  TrainOnSmallDisk(GENERATE(0, 5, 14, 23, 50));
}

TEST_CASE("a sudden shortage keeps the model that the guards trust") {
  const RoundForm form = GENERATE(RoundForm::kWhole, RoundForm::kPipelined);
  SmallDiskRun run(form, Codec::kFp32, Codec::kFp32);
  run.Pause(false);
  for (uint64_t round = 1; round <= 5; ++round) REQUIRE(run.Finishes(round));
  REQUIRE(Eventually([&] { return run.Status().fragments[0].open_round > 0; }));
  run.Pause(true);
  REQUIRE(run.Finishes(6));
  // A snapshot takes two models' room, and a round five.
  run.fs.set_space(run.fs.bytes_used() + 3 * run.ModelBytes());
  run.clock.Advance(absl::Seconds(1));
  run.Pause(false);
  REQUIRE_FALSE(run.AwaitTrouble("a round needs").empty());
  CHECK(run.Archive()->versions().RestorableOf(0).contains(5));
  run.fs.set_space(UINT64_MAX);
  REQUIRE(run.Finishes(7));
  run.End();
  CHECK_THAT(run.Problems(kStateDir), Catch::Matchers::Equals(""));
}

TEST_CASE("a start on a full disk needs no room for intact changes") {
  SmallDiskRun run(RoundForm::kPipelined, Codec::kFp32, Codec::kFp32);
  run.Train(3);
  const std::vector<Digest> digests = run.Digests();
  run.End();
  const bool damaged = GENERATE(false, true);
  if (damaged) run.fs.FlipBit("state/blobs/f03-v000003.blob", 100, 0);
  run.fs.set_space(run.fs.bytes_used() + 1000);  // For the journal.
  const absl::Status started = run.Start();
  CHECK(absl::IsResourceExhausted(started) == damaged);
  if (!damaged) CHECK(run.Digests() == digests);
}

TEST_CASE("a run on a small disk continues whatever its size", "[.long]") {
  TrainOnSmallDisk(GENERATE(range(0, 90)));
}

}  // namespace
}  // namespace diloco
