// The versions of a store run: what is retained, what that costs, and what is
// repaired.

#include <future>
#include <set>
#include <thread>

#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "common/base/status_macros.h"
#include "common/io/memory_file.h"
#include "common/io/remove_tree.h"
#include "coordinator/remote/leadership.h"
#include "coordinator/remote/sweeper.h"
#include "coordinator/store/journal_summary.h"
#include "tests/component/coordinator/test_run.h"
#include "tests/support/catch.h"
#include "tests/support/memory_bucket.h"

namespace diloco {
namespace {

using VersionSet = std::set<uint64_t>;

// A run with one worker, keep.last 2 and keep.every 4.
class VersionsInStore {
 public:
  VersionsInStore() {
    run.options.keep_images = 2;
    run.options.keep_every = 4;
    run.options.journal_segment_bytes = 4096;
  }
  ~VersionsInStore() { Stop(); }

  // Each name stands for a machine, whose cache is empty at first.
  void Lead(const std::string& machine = "one") {
    Stop();
    run.options.state_dir = machine;
    mirror_ = Mirror::Open({.bucket = &bucket,
                            .location = {"", "", "", "", absl::Hours(1000)},
                            .dir = machine,
                            .run = run.options.run,
                            .segment_bytes = run.options.journal_segment_bytes,
                            .fs = &run.fs,
                            .clock = &run.clock,
                            .of_coordinator = true})
                  .value();
    leadership_ = std::make_unique<Leadership>(*mirror_);
    REQUIRE(
        leadership_
            ->Acquire({.while_waiting = [](bool) { return absl::OkStatus(); }})
            .ok());
    run.options.store = leadership_.get();
    REQUIRE(run.Start() == absl::OkStatus());
    run.JoinAll();
  }

  void Stop() {
    run.coordinator.reset();
    leadership_.reset();
    mirror_.reset();
  }

  void Submit() {
    const TestUpdate update = run.NextUpdate("a");
    const MemoryFile file(update.bytes);
    SliceSender sender(file, update.value.digest);
    REQUIRE(sender.Prepare().ok());
    while (true) {
      const SlicesOutcome outcome =
          run.coordinator
              ->SendSlices(run.sessions["a"], {}, 0, update.round, update.value,
                           sender.report())
              .value();
      sender.Reported();
      if (outcome.kind == UploadVerdict::Kind::kAccepted) return;
      REQUIRE(outcome.kind == UploadVerdict::Kind::kSend);
      REQUIRE(sender.Send({&bucket}, outcome.wanted).ok());
      std::this_thread::sleep_for(std::chrono::microseconds(100));
    }
  }

  // The worker keeps up, as its heartbeats show.
  void TrainTo(uint64_t last) {
    for (uint64_t next = Newest() + 1; next <= last; ++next) {
      Beat(next - 1, run.digest());
      Submit();
      REQUIRE(run.AwaitVersion(next).ok());
    }
  }

  void Beat(uint64_t version, const std::optional<Digest>& digest,
            const std::string& worker = "a") {
    ProgressReport progress;
    progress.version = version;
    progress.digest = digest;
    std::promise<bool> done;
    run.coordinator->Beat(
        run.sessions[worker], {}, progress,
        [&](const auto& answer) { done.set_value(answer.ok()); });
    REQUIRE(done.get_future().get());
  }

  std::vector<VersionStore::Step> Resolve(std::optional<uint64_t> have) {
    std::promise<absl::StatusOr<ResolveOutcome>> done;
    run.coordinator->Resolve(
        run.sessions["a"], {}, 0, have,
        [&](const auto& answer) { done.set_value(answer); });
    return done.get_future().get().value().steps;
  }

  // Like a worker, it asks for a bad slice once more.
  absl::Status Download(const Digest& digest) {
    SliceReceiver receiver(&run.fs, "download", digest);
    const auto locate = [&](uint32_t first) {
      return run.coordinator->LocateFile("reader", digest, first);
    };
    absl::Status status = receiver.Receive({&bucket}, locate).status();
    return absl::IsDataLoss(status)
               ? receiver.Receive({&bucket}, locate).status()
               : status;
  }

  uint64_t Newest() { return run.Status().fragments[0].version; }

  std::map<std::string, std::string> Objects(const std::string& prefix,
                                             const std::string& part = "") {
    MutexLock lock(&objects.mu);
    auto found = objects.by_key;
    std::erase_if(found, [&](const auto& object) {
      return !object.first.starts_with(prefix) ||
             !absl::StrContains(object.first, part);
    });
    return found;
  }
  void Delete(const std::string& prefix, const std::string& part = "") {
    const auto found = Objects(prefix, part);
    REQUIRE(!found.empty());
    for (const auto& [key, bytes] : found) REQUIRE(bucket.Remove({key}).ok());
  }
  VersionSet Stored(const std::string& kind) {
    VersionSet versions;
    for (const auto& [key, bytes] : Objects(kVersionObjects, kind))
      versions.insert(VersionPart::Parse(key).value_or(VersionPart()).version);
    return versions;
  }
  VersionSet Offered() {
    VersionSet versions;
    for (uint64_t version = 0; version <= Newest(); ++version) {
      const auto source = run.coordinator->DescribeVersion(version);
      if (!source.ok()) continue;
      versions.insert(version);
      run.coordinator->EndExport(*source);
    }
    return versions;
  }

  bool KeepsSnapshots(const VersionSet& versions) {
    return Eventually([&] {
      return Stored("theta") == versions && Stored("state") == versions;
    });
  }

  StoredObjects objects;
  std::atomic<int> manifest_reads = 0, whole_listings = 0;
  std::atomic<bool> refuses_versions = false;
  MemoryBucket bucket{
      objects, [this](MemoryBucket::Stage stage, const std::string& key) {
        manifest_reads += stage == MemoryBucket::kRead &&
                          key.starts_with(kManifestObjects) &&
                          !key.ends_with("/");
        whole_listings += key == "versions/f00/";
        return refuses_versions && key.starts_with(kVersionObjects)
                   ? absl::PermissionDeniedError("the policy forbids it")
                   : absl::OkStatus();
      }};
  TestRun run{1};

 private:
  std::unique_ptr<Mirror> mirror_;
  std::unique_ptr<Leadership> leadership_;
};

TEST_CASE_METHOD(VersionsInStore,
                 "a store run retains the same whatever becomes of its cache") {
  Lead();
  TrainTo(6);
  for (const char* dir : {"one/images", "one/blobs"}) RemoveTree(&run.fs, dir);
  REQUIRE(run.fs.CreateDirs("one/images").ok());
  for (const char* name :
       {"f00-v000004.theta", "f00-v000006.theta", "f00-v000099.theta"})
    REQUIRE(
        WriteFileAtomic(&run.fs, JoinPath("one/images", name), "rubbish").ok());
  if (GENERATE(false, true)) Lead();
  TrainTo(11);
  CHECK(KeepsSnapshots({0, 4, 8, 9, 10, 11}));
  CHECK(Offered() == VersionSet{0, 4, 8, 9, 10, 11});
  CHECK(Download(run.coordinator->DescribeVersion(4)->files[0][0].digest).ok());
  // Only the uploads of the newest version remain.
  CHECK(Eventually([&] { return Objects(kUploadObjects).size() == 2; }));
  CHECK(Objects(kUploadObjects, "/r000011/").size() == 2);
}

TEST_CASE_METHOD(
    VersionsInStore,
    "a takeover reads two manifests, and rounds list no versions") {
  Lead();
  TrainTo(40);
  CHECK(whole_listings <= 1);
  Stop();
  // A crashed leader left it.
  const std::string leftover =
      SliceObject(VersionPart{0, 1, 1}.Directory(), 0, 0);
  objects.by_key[leftover] = "";
  manifest_reads = 0;
  Lead("two");
  CHECK(manifest_reads == 2);
  TrainTo(41);
  CHECK(Eventually([&] { return Objects(leftover).empty(); }));
  CHECK(KeepsSnapshots({0, 4, 8, 12, 16, 20, 24, 28, 32, 36, 39, 40, 41}));
}

TEST_CASE_METHOD(VersionsInStore,
                 "a kept version that has lost a slice is a finding") {
  Lead();
  TrainTo(14);
  REQUIRE(
      bucket.Remove(bucket.List("versions/f00/v000004-000004/state/").value())
          .ok());
  while (std::ranges::count(run.Status().health, HealthFinding::kLostVersion,
                            &HealthFinding::kind) == 0)
    TrainTo(Newest() + 1);
  CHECK(run.Status().health[0].text.starts_with("kept version 4 "));
}

TEST_CASE_METHOD(
    VersionsInStore,
    "deleted versions stay deleted when keep.last and keep.every change") {
  run.options.keep_every = 0;
  Lead();
  TrainTo(30);
  run.options.keep_images = 100;
  run.options.keep_every = 2;
  Lead(GENERATE("one", "two"));
  CHECK(Offered() == VersionSet{28, 29, 30});
  TrainTo(31);
  CHECK(Offered() == VersionSet{28, 29, 30, 31});
}

TEST_CASE_METHOD(
    VersionsInStore,
    "a store run keeps as many changes as a reader can be offered") {
  run.options.settings.codec_down = Codec::kInt8;
  Lead();
  TrainTo(9);
  CHECK(Eventually([&] { return Stored("change") == VersionSet{7, 8, 9}; }));
  CHECK(Resolve(6).size() == 3);
}

TEST_CASE_METHOD(VersionsInStore,
                 "a download holds its snapshot until the worker has it") {
  Lead();
  TrainTo(1);
  const VersionStore::Step snapshot = Resolve(std::nullopt).at(0);
  if (GENERATE(false, true)) Lead("two");
  for (uint64_t next = 2; next <= 7; ++next) {
    Beat(0, std::nullopt);
    Submit();
    REQUIRE(run.AwaitVersion(next).ok());
  }
  CHECK(KeepsSnapshots({0, 1, 4, 5, 6, 7}));
  CHECK(Download(snapshot.digest).ok());
  TrainTo(8);
  CHECK(KeepsSnapshots({0, 4, 6, 7, 8}));
}

TEST_CASE_METHOD(
    VersionsInStore,
    "a download has a bad slice of the newest version computed again") {
  const std::string kind = GENERATE("theta", "change");
  Lead();
  TrainTo(3);
  Stop();
  const auto whole = Objects("versions/f00/v000003");
  const auto [key, bytes] = *Objects("versions/f00/v000003", kind).begin();
  objects.by_key.erase(key);
  if (GENERATE(false, true))
    objects.by_key[key] = std::string(bytes.size(), 'x');
  Lead(GENERATE("one", "two"));
  CHECK(Download(
            Resolve(kind == "theta" ? std::nullopt : std::optional<uint64_t>(2))
                .at(0)
                .digest) == absl::OkStatus());
  CHECK((Objects("versions/f00/v000003") == whole));
}

TEST_CASE_METHOD(VersionsInStore,
                 "a reader keeps hearing the refusals of the store itself") {
  Lead();
  TrainTo(1);
  const Digest digest = Resolve(std::nullopt).at(0).digest;
  refuses_versions = true;
  int refusals = 0;
  CHECK(Eventually([&] {
    run.clock.Advance(absl::Milliseconds(5));
    refusals += absl::IsPermissionDenied(Download(digest));
    return refusals >= 3;
  }));
  refuses_versions = false;
  CHECK(Download(digest) == absl::OkStatus());
}

TEST_CASE_METHOD(
    VersionsInStore,
    "an outer step has the lost version before it computed again") {
  Lead();
  TrainTo(3);
  Stop();
  const auto slices = Objects("versions/f00/v000003"),
             manifests = Objects("manifests/f00/v000003");
  Delete("versions/f00/v000003", "state");
  if (GENERATE(false, true)) Delete("manifests/f00/v000003");
  Lead("two");
  Submit();
  CHECK(Eventually([&] {
    run.clock.Advance(absl::Milliseconds(5));
    return Newest() == 4;
  }));
  CHECK((Objects("versions/f00/v000003") == slices));
  CHECK((Objects("manifests/f00/v000003") == manifests));
}

TEST_CASE_METHOD(
    VersionsInStore,
    "an outer step replaces damaged outputs of an earlier attempt") {
  Lead();
  const VersionPart part = {0, 1, 1};
  for (const std::string& key :
       {part.ManifestKey(), SliceObject(part.Directory(), 0, 0)})
    REQUIRE(bucket.Overwrite(key, "rubbish").ok());
  Submit();
  REQUIRE(Eventually([&] {
    run.clock.Advance(absl::Milliseconds(5));
    return Newest() == 1;
  }));
  Lead("two");
  CHECK(Download(Resolve(std::nullopt).at(0).digest) == absl::OkStatus());
}

TEST_CASE_METHOD(VersionsInStore,
                 "a reader of a lost change is sent to the snapshot") {
  run.options.settings.codec_down = Codec::kInt8;
  Lead();
  TrainTo(3);
  Delete("versions/f00/v000002", "change");
  CHECK(absl::IsNotFound(Download(Resolve(1).at(0).digest)));
  CHECK(Resolve(1).at(0).image);
}

TEST_CASE_METHOD(VersionsInStore,
                 "a leader writes the lost manifests of a kept version again") {
  Lead();
  TrainTo(7);
  const std::string prefix =
      GENERATE("manifests/f00/v000000", "manifests/f00/v000004");
  REQUIRE(Eventually([&] { return Objects(prefix).size() == 2; }));
  const auto manifests = Objects(prefix);
  Delete(prefix);
  if (GENERATE(false, true)) Lead("two");
  CHECK(Eventually([&] {
    TrainTo(Newest() + 1);
    return Objects(prefix) == manifests;
  }));
}

TEST_CASE_METHOD(
    VersionsInStore,
    "pruning spares what the run needs, and the leader learns of it") {
  Lead();
  TrainTo(14);
  const JournalSummary journal = SummariseWholeJournal(&run.fs, "one").value();
  VersionStore versions;
  for (const Fact& fact : journal.facts) versions.Learn(fact);
  DropAllBut({{{0, {0}}}, {{8, {8}}}}, versions);
  CHECK(PruneFragment(bucket, versions, 0).value() > 0);
  CHECK(Stored("theta") == VersionSet{0, 8, 13, 14});
  CHECK(Stored("change") == VersionSet{14});
  CHECK(Objects(kUploadObjects).size() == 2);
  CHECK(Eventually([&] {
    TrainTo(Newest() + 1);
    return !Offered().contains(4);
  }));
  TrainTo(Newest() + 1);
  Lead("two");
  const VersionSet offered = Offered();
  CHECK((offered.contains(8) && !offered.contains(4) && !offered.contains(12)));
}

}  // namespace
}  // namespace diloco
