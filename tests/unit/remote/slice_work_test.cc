// The outer step and validation on slices, and who gets which task.

#include "coordinator/remote/slice_work.h"

#include <algorithm>
#include <cstdint>
#include <deque>
#include <future>
#include <map>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "absl/status/statusor.h"
#include "absl/strings/str_cat.h"
#include "absl/types/span.h"
#include "common/base/clock.h"
#include "common/base/threads.h"
#include "coordinator/aggregate/fold.h"
#include "coordinator/aggregate/outer_rules.h"
#include "coordinator/remote/download_holds.h"
#include "coordinator/remote/sliced_snapshot.h"
#include "coordinator/remote/sweeper.h"
#include "coordinator/remote/task_queue.h"
#include "tests/support/catch.h"
#include "tests/support/fault_file_system.h"
#include "tests/support/memory_bucket.h"
#include "tests/unit/remote/sliced_files.h"

namespace diloco {
namespace {

constexpr int64_t kElements = 2 * kFrameElements + 1024;

struct SlicedRun {
  StoredObjects objects;
  MemoryBucket bucket{objects};
  FaultFileSystem fs;
  MetricsRegistry metrics;
  SliceWork work{bucket, Clock::Real(), Threads::Real(), "nonce", &metrics};
};

TEST_CASE_METHOD(SlicedRun,
                 "outer steps on slices give the bits of whole ones") {
  const auto [up, down, optimizer, merge] =
      GENERATE(table<Codec, Codec, const char*, const char*>(
          {{Codec::kFp16, Codec::kFp32, "nesterov", "mean"},
           {Codec::kE3m0, Codec::kInt8, "adam", "trimmed_mean"},
           {Codec::kTopk2, Codec::kTopk4, "sgd", "sender_mean"}}));
  std::vector<float> theta = NormalValues(kElements, 1);
  std::vector<float> state(OuterStateLayout(optimizer, down, kElements).size());
  const auto fill = [&](int64_t first, absl::Span<float> out) {
    std::copy_n(&theta[first], out.size(), out.begin());
    return CutOuterState(state, kElements, first, std::ssize(out));
  };
  const auto mirror =
      Mirror::Open({&bucket, {}, "state", "run", 4096, &fs}).value();
  Leadership store(*mirror);
  CHECK(WriteFirstSnapshot(store, &fs, "state", 0, kElements, fill)
            .value()
            .digest == DigestOfValues(theta));
  SlicedRound round = {
      .closed = {},
      .down = down,
      // The buffer spans two slices.
      .tensors = {{kFrameElements - 256},
                  {512, false, true},
                  {kElements - kFrameElements - 256}},
      .theta = LoadManifest(&fs, "state/images/f00-v000000.theta").value(),
      .state = LoadManifest(&fs, "state/images/f00-v000000.momentum").value()};
  round.closed.step.optimizer = optimizer;
  round.closed.step.merge = merge;
  for (uint32_t number = 1; number <= 2; ++number) {
    round.version = round.closed.round = number;
    round.closed.members.clear();
    round.updates.clear();
    std::deque<PartReader> readers;
    std::vector<FoldMember> members;
    for (uint32_t i = 1; i <= 3; ++i) {
      const std::string worker = absl::StrCat("w", i),
                        bytes = PartBytes(
                            up, NormalValues(kElements, 10 * number + i));
      round.closed.members.push_back({worker, i, {}});
      round.updates.push_back(
          PutSlices(bucket, UploadName(0, number, worker, {}), bytes));
      readers.push_back(
          PartReader::Open(std::make_unique<MemoryFile>(bytes), worker)
              .value());
      members.push_back({worker, i, &readers.back()});
    }
    MemoryFile change;
    const FoldResult whole =
        Fold(0, members, round.closed.step, down, absl::MakeSpan(theta),
             absl::MakeSpan(state), {&change}, {round.tensors})
            .value();
    const SlicedVersion sliced = work.Aggregate(round).value();
    round.theta = sliced.files[VersionPart::kTheta];
    round.state = sliced.files[VersionPart::kState];
    CHECK(sliced.digest == whole.digest);
    CHECK(DigestOfSlicedTheta(bucket, round.theta).value() == whole.digest);
    CHECK((ReadSlicedState(bucket, round.state).value() == state));
    REQUIRE(DownloadSliced(bucket, sliced.files[VersionPart::kChange], &fs,
                           "change")
                .ok());
    const std::string whole_change = change.Take();
    CHECK((ReadFile(&fs, "change").value() == whole_change));
  }
}

TEST_CASE_METHOD(
    SlicedRun, "validation tells bad values from damaged and missing slices") {
  std::vector<float> values = NormalValues(kElements, 1);
  values[kFrameElements + 5] = INFINITY;
  const SliceManifest update =
      PutSlices(bucket, "u", PartBytes(Codec::kFp32, values));
  const auto validate = [&](size_t index) {
    const auto found =
        std::make_shared<std::promise<absl::StatusOr<SliceFigures>>>();
    work.Validate(update, index, true, found,
                  [found](const auto& figures) { found->set_value(figures); });
    return found->get_future().get();
  };
  const SliceFigures first = validate(0).value();
  CHECK(first.sum_squares == Approx(kFrameElements * 1e-4).epsilon(0.02));
  CHECK(first.sketch.size() == 1024);
  CHECK_THAT(validate(1).status().ToString(),
             Catch::StartsWith("INVALID_ARGUMENT") &&
                 Catch::Contains("element 262149"));
  objects.by_key["u/00002.0"].back() ^= 1;
  CHECK(absl::IsDataLoss(validate(2).status()));
  objects.by_key.erase("u/00002.0");
  CHECK(absl::IsNotFound(validate(2).status()));
}

struct QueueCase {
  void Ask(const std::string& name, bool alive = true) {
    queue.Take({name, false, [=, this](std::optional<v1::Task> task) {
                  if (alive && task.has_value()) given[name] = task->id();
                  return alive;
                }});
  }
  void Report(const std::string& name, uint32_t code) {
    v1::TaskResult result;
    REQUIRE(given.contains(name));
    result.set_message("no route");
    result.set_id(given.extract(name).mapped());
    result.set_code(code);
    queue.Finish(name, result);
  }
  void Add(uint64_t bytes = 0) {
    queue.Add({true, bytes, [] { return v1::Task(); },
               [this](const v1::TaskResult& result) {
                 settled += result.code() == 0;
                 return result.code() == 0;
               }});
  }
  void Pass(int seconds) {
    clock.Advance(absl::Seconds(seconds));
    queue.Tick();
  }

  ManualClock clock;
  MetricsRegistry metrics;
  TaskQueue queue{&clock, "nonce", &metrics};
  std::map<std::string, std::string> given;
  int settled = 0;
};

TEST_CASE_METHOD(QueueCase,
                 "a slow task goes to another aggregator, and counts once") {
  Ask("gone", /*alive=*/false);
  Ask("slow");
  Add();
  Pass(9);
  Ask("quick");
  CHECK(!given.contains("quick"));
  Pass(2);
  REQUIRE(given.size() == 2);
  Report("quick", 0);
  Report("slow", 0);
  CHECK(settled == 1);
}

TEST_CASE_METHOD(
    QueueCase, "the coordinator steps in when the only aggregator is silent") {
  Ask("");
  Ask("gone");
  Add();
  Pass(9);
  CHECK(!given.contains(""));
  Pass(2);
  CHECK(given.contains(""));
}

TEST_CASE_METHOD(
    QueueCase,
    "a failing aggregator is named, and gets only trials until it works") {
  const std::string other = GENERATE("", "good");
  const auto fail_one = [&] {
    Add();
    Ask(other);
    REQUIRE(!given.contains(other));
    Report("broken", 14);
    Report(other, 0);
    Ask("broken");
  };
  Ask("broken");
  for (int i = 0; i < 3; ++i) {
    CHECK(queue.trouble().empty());
    fail_one();
  }
  CHECK_THAT(queue.trouble(),
             Catch::Contains("broken") && Catch::Contains("no route"));
  Add();
  Ask(other);
  CHECK(!given.contains("broken"));
  Report(other, 0);

  Pass(10);
  Ask("broken");
  Add();
  Report("broken", 0);
  CHECK(queue.trouble().empty());
  CHECK(settled == 5);
}

TEST_CASE_METHOD(
    QueueCase, "an aggregator is not blamed for a task that fails everywhere") {
  for (int i = 0; i < 4; ++i) {
    Ask("good");
    Add();
    Ask("");
    Report("good", 14);
    Report("", 14);
    Pass(2);
    Ask("good");
    Report("good", 0);
  }
  CHECK(queue.trouble().empty());
}

TEST_CASE_METHOD(SlicedRun,
                 "an aggregator's rejection of a good slice does not count") {
  const auto code =
      GENERATE(absl::StatusCode::kInvalidArgument, absl::StatusCode::kDataLoss,
               absl::StatusCode::kNotFound);
  const SliceManifest update =
      PutSlices(bucket, "u", PartBytes(Codec::kFp32, NormalValues(1024, 1)));
  v1::TaskResult verdict;
  work.queue().Take(
      {"misreader", false, [&](const std::optional<v1::Task>& task) {
         verdict.set_id(task.value_or(v1::Task()).id());
         return true;
       }});
  const auto found = std::make_shared<std::promise<absl::Status>>();
  work.Validate(update, 0, false, found, [found](const auto& figures) {
    found->set_value(figures.status());
  });
  REQUIRE(!verdict.id().empty());
  verdict.set_code(static_cast<uint32_t>(code));
  work.queue().Finish("misreader", verdict);
  CHECK(found->get_future().get() == absl::OkStatus());
}

TEST_CASE_METHOD(
    QueueCase,
    "a new leader leaves a large task to aggregators that may yet connect") {
  Ask("");
  Add(4ull << 30);
  Pass(14);
  CHECK(given.empty());
  Pass(1);
  CHECK(given.contains(""));
}

TEST_CASE(
    "a sweep spares what is retained, and whatever is newer than its index") {
  const auto theta = [](uint32_t fragment, uint64_t version, uint64_t round) {
    return SliceObject(VersionPart{fragment, version, round}.Directory(), 0, 0);
  };
  const std::vector<std::string> kept = {
      theta(0, 0, 77),
      VersionPart{0, 0, 77}.ManifestKey(),
      theta(0, 2, 5),
      theta(0, 3, 6),
      theta(1, 1, 1),
      UploadName(0, 6, "w", {}) + "/00000.0",
      "versions/f00/notes",
      JournalObject(1),
      UploadName(0, 5, "w", {}) + "/00000.0"};
  // The first creation was cut short, and version 2 of round 2 rolled back.
  const std::vector<std::string> garbage = {
      theta(0, 0, 3),
      theta(0, 1, 1),
      theta(0, 2, 2),
      VersionPart{0, 1, 1}.ManifestKey(),
      VersionPart{0, 2, 5, VersionPart::kChange}.ManifestKey(),
      UploadName(0, 4, "w", {}) + "/00000.0"};
  StoredObjects objects, expected;
  for (const std::string& key : kept)
    objects.by_key[key] = expected.by_key[key] = "";
  for (const std::string& key : garbage) objects.by_key[key] = "";
  VersionStore versions;
  RunCreated created;
  created.fragments.emplace_back().theta_image.bytes = 1;
  versions.Learn(created);
  versions.Learn(VersionPublished{0, 5, 2, {}, {}, {{}, 1}, {}});
  MemoryBucket bucket(objects);
  for (LeftoverSearch search(bucket, versions, 0); !search.done();)
    REQUIRE(search.Continue().ok());
  CHECK(objects.by_key == expected.by_key);
}

TEST_CASE("heartbeats and renewals keep a download's files for any time") {
  ManualClock clock;
  DownloadHolds holds(&clock, absl::Minutes(10));
  const auto snapshot = [](uint64_t version) {
    return DownloadHolds::Steps{
        {true, version, 1, Sha256(absl::StrCat(version)), {}}};
  };
  holds.Resolved("slow", 0, snapshot(1));
  holds.Resolved("dead", 0, snapshot(2));
  holds.BeginExport({snapshot(3), snapshot(4)});
  holds.BeginExport({snapshot(5), snapshot(6)});
  for (int i = 0; i < 10; ++i) {
    clock.Advance(absl::Minutes(9));
    holds.Heard("slow", {});
    holds.HeardOfExport(snapshot(3)[0].digest);
    holds.Held(0);
  }
  CHECK(holds.Held(0).snapshots == std::set<uint64_t>{1, 3});
  CHECK(holds.Held(1).snapshots == std::set<uint64_t>{4});
  holds.EndExport({snapshot(3), snapshot(4)});
  holds.Heard("slow", {.version = 1, .digest = Digest()});
  CHECK(holds.Held(0).snapshots.empty());
}

}  // namespace

}  // namespace diloco
