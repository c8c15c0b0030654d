// No space for one kind of file, and the floor of free space.
#include <algorithm>
#include <future>
#include <thread>

#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "tests/component/coordinator/test_run.h"
#include "tests/support/catch.h"
#include "tests/support/sample_update.h"

namespace diloco {
namespace {

using Code = absl::StatusCode;

void Advance(TestRun& run, uint64_t version) {
  while (run.Status().fragments[0].version < version) {
    const uint64_t next = run.Status().fragments[0].version + 1;
    run.DeliverAll();
    REQUIRE(run.AwaitVersion(next).ok());
  }
}

Digest CalmDigest(uint64_t version) {
  TestRun run(2);
  REQUIRE(run.Start().ok());
  run.JoinAll();
  Advance(run, version);
  return run.digest();
}

absl::Status BeatOf(TestRun& run, const std::string& worker) {
  std::promise<absl::Status> done;
  run.coordinator->Beat(
      run.sessions[worker], Fencing(), ProgressReport(),
      [&](absl::StatusOr<uint64_t> beat) { done.set_value(beat.status()); });
  return done.get_future().get();
}

// Sends until it is taken; what the worker was told meanwhile.
std::vector<absl::Status> Insist(TestRun& run, const std::string& worker,
                                 const TestUpdate& update) {
  std::vector<absl::Status> told;
  while (true) {
    const absl::StatusOr<FinishOutcome> outcome = run.Deliver(worker, update);
    if (outcome.ok()) return told;
    told.push_back(outcome.status());
    std::this_thread::yield();
  }
}

TEST_CASE("a full disk that is reported at fsync loses nothing") {
  const Digest expected = CalmDigest(2);
  const int sync = GENERATE(range(1, 9));
  CAPTURE(sync);
  TestRun run(2);
  REQUIRE(run.Start().ok());
  run.JoinAll();
  Advance(run, 1);
  const TestUpdate a = run.NextUpdate("a"), b = run.NextUpdate("b");
  run.fs.FullAtSync(sync);
  Insist(run, "a", a);
  Insist(run, "b", b);
  REQUIRE(run.AwaitVersion(2).ok());
  run.End();
  run.fs.Crash();
  REQUIRE(run.Start().ok());
  CHECK(run.digest() == expected);
}

TEST_CASE("C7.1 a full disk at any write is told, and is over by itself") {
  const std::string file = GENERATE(as<std::string>(), "journal-", ".part",
                                    ".blob", ".theta", ".momentum");
  INFO(file);
  const Digest expected = CalmDigest(2);
  TestRun run(2);
  REQUIRE(run.Start().ok());
  run.JoinAll();
  Advance(run, 1);
  const TestUpdate a = run.NextUpdate("a");
  const TestUpdate b = run.NextUpdate("b");

  // The next version has images.
  run.fs.set_full(file);
  auto sent_a =
      std::async(std::launch::async, [&] { return Insist(run, "a", a); });
  auto sent_b =
      std::async(std::launch::async, [&] { return Insist(run, "b", b); });
  const std::string trouble = run.AwaitTrouble();
  CHECK(absl::StrContains(trouble, "no space left"));
  CHECK(absl::StrContains(trouble, file));
  const StatusReport status = run.Status();
  CHECK(absl::StrContains(status.not_ready, "no space left"));
  CHECK(std::ranges::count(status.health, HealthFinding::kDisk,
                           &HealthFinding::kind) == 1);
  CHECK(status.fragments[0].version == 1);
  if (file == "journal-") {
    run.clock.Advance(absl::Seconds(6));
    const absl::Status told = BeatOf(run, "a");
    CHECK(told.code() == Code::kUnavailable);
    CHECK(absl::StrContains(told.message(), "waits for disk space"));
  } else {
    const absl::StatusOr<RunView> view = run.View("a");
    REQUIRE(view.ok());
    CHECK(absl::StrContains(view->notice, "waits for disk space"));
  }
  CHECK(run.fatal().ok());

  run.fs.set_full("");
  // One of them may have come when it was over.
  std::vector<absl::Status> told = sent_a.get();
  for (const absl::Status& status : sent_b.get()) told.push_back(status);
  if (file == ".part") {
    REQUIRE_FALSE(told.empty());
    CHECK(told[0].code() == Code::kResourceExhausted);
  }
  REQUIRE(run.AwaitVersion(2).ok());
  CHECK(run.digest() == expected);
  CHECK(run.coordinator->NotReady().empty());
  CHECK(run.Status().workers[0].rounds_folded == 2);
  // And what it wrote is durable.
  run.End();
  run.fs.Crash();
  REQUIRE(run.Start().ok());
  CHECK(run.digest() == expected);
}

TEST_CASE("an upload that reserved its room earlier does not end the alarm") {
  TestRun run(2);
  REQUIRE(run.Start().ok());
  run.JoinAll();
  const TestUpdate a = run.NextUpdate("a");
  const TestUpdate b = run.NextUpdate("b");
  const bool alarm_was_on = GENERATE(false, true);
  CAPTURE(alarm_was_on);
  if (alarm_was_on) {
    run.fs.set_full("/b.");
    REQUIRE(run.Begin("b", b).status().code() == Code::kResourceExhausted);
  }
  REQUIRE(run.Begin("a", a).ok());
  run.fs.set_full("/b.");
  REQUIRE(run.Begin("b", b).status().code() == Code::kResourceExhausted);
  REQUIRE(run.Deliver("a", a).ok());
  CHECK(absl::StrContains(run.coordinator->NotReady(), "no space left"));

  run.fs.set_full("");
  REQUIRE(run.Deliver("b", b).ok());
  CHECK(run.coordinator->NotReady().empty());
}

TEST_CASE("a run that finishes without the upload that failed is ready") {
  TestRun run(2);
  REQUIRE(run.Start().ok());
  run.JoinAll();
  std::promise<absl::Status> stopping;
  run.coordinator->Admin(StopEvent{1, "test"}, [&](const absl::Status& status) {
    stopping.set_value(status);
  });
  REQUIRE(stopping.get_future().get().ok());
  REQUIRE(run.Deliver("a", run.NextUpdate("a")).ok());
  run.fs.set_full("/b.");
  REQUIRE_FALSE(run.Deliver("b", run.NextUpdate("b")).ok());
  REQUIRE_FALSE(run.coordinator->NotReady().empty());

  run.clock.Advance(absl::Minutes(11));
  REQUIRE(run.AwaitVersion(1).ok());
  REQUIRE(run.Status().phase == RunPhase::kFinished);
  CHECK(run.coordinator->NotReady().empty());
}

TEST_CASE("an upload that met a full disk halfway ends the alarm itself") {
  TestRun run(2);
  REQUIRE(run.Start().ok());
  run.JoinAll();
  const TestUpdate a = run.NextUpdate("a");
  REQUIRE(run.Begin("a", a).ok());
  run.fs.set_full(".part");
  REQUIRE(run.Deliver("a", a).status().code() == Code::kResourceExhausted);
  CHECK(absl::StrContains(run.coordinator->NotReady(), "no space left"));

  run.fs.set_full("");
  REQUIRE(run.Deliver("a", a).ok());
  CHECK(run.coordinator->NotReady().empty());
}

TEST_CASE("uploads that cannot be begun are told, and it is over by itself") {
  TestRun run(2);
  REQUIRE(run.Start().ok());
  run.JoinAll();
  Advance(run, 1);
  // In the way of the round's directory, as a disk that became read-only.
  const std::string dir = "state/spool/f00-r000002";
  REQUIRE(WriteFileAtomic(&run.fs, dir, "").ok());
  const TestUpdate a = run.NextUpdate("a");
  CHECK_FALSE(run.Deliver("a", a).ok());
  CHECK(absl::StrContains(run.coordinator->NotReady(), dir));
  REQUIRE(run.fs.Remove(dir).ok());
  CHECK(run.Deliver("a", a).ok());
  CHECK(run.coordinator->NotReady().empty());
  CHECK(run.fatal().ok());
}

// A run at version 8 with five images, paused; what a round of it needs.
struct Grown {
  explicit Grown(uint64_t keep_every = 0) : run(2) {
    run.options.keep_every = keep_every;
    run.options.keep_free_bytes = 100'000;
    run.options.settings_digest = Sha256(run.options.settings_text);
    REQUIRE(run.Start().ok());
    run.JoinAll();
    Advance(run, 7);
    run.Pause(true);
    Advance(run, 8);
    const int64_t elements = run.options.layout.elements;
    image = PartFileBytes(Codec::kFp32, elements);
    round = 2 * PartFileBytes(run.options.policy.codec_up, elements) +
            PartFileBytes(run.options.settings.codec_down, elements) +
            2 * image;
    // What no start needs goes before any image does: all of it, or a process
    // that ends now leaves some for the next to find.
    SetFree(round + run.options.keep_free_bytes - 1);
    for (const char* spool :
         {"state/spool/f00-r000006", "state/spool/f00-r000005"}) {
      REQUIRE(Eventually([&] { return !run.fs.Exists(spool); }));
    }
    AwaitPruner();
  }
  // The pruner's last resort deletes all older images at once, so the free
  // space must not fall in mid-pass. The pruner's thread answers this request
  // after that pass.
  void AwaitPruner() {
    std::promise<void> answered;
    run.coordinator->ChangeKept(
        {KeepRequest::kForgetLost},
        [&](const absl::StatusOr<std::string>&) { answered.set_value(); });
    answered.get_future().wait();
  }
  void SetFree(uint64_t bytes) {
    run.fs.set_space(run.fs.bytes_used() + bytes);
    run.clock.Advance(absl::Seconds(1));
  }
  std::vector<std::string> Images() {
    std::vector<std::string> images = run.FilesWith(".theta");
    for (std::string& path : images) path = path.substr(path.find("-v") + 2, 6);
    return images;
  }

  TestRun run;
  uint64_t image = 0;
  uint64_t round = 0;
};

TEST_CASE("under the floor of free space the oldest images go first") {
  Grown grown;
  TestRun& run = grown.run;
  REQUIRE(grown.Images().size() == 5);
  // An image is two files, and takes two blobs of its size along: two will do.
  grown.SetFree(grown.round + run.options.keep_free_bytes - 5 * grown.image);
  run.Pause(false);
  REQUIRE(
      Eventually([&] { return run.Status().fragments[0].open_round == 9; }));
  CHECK(grown.Images() ==
        std::vector<std::string>{"000004", "000006", "000008"});
  // These uploads rebuild the newest snapshot if it is damaged.
  CHECK(run.fs.Exists("state/spool/f00-r000008"));
  CHECK(run.coordinator->NotReady().empty());
  Advance(run, 9);
}

TEST_CASE("under the floor no round opens when no image is left to go") {
  Grown grown;
  TestRun& run = grown.run;
  grown.SetFree(grown.round);
  run.Pause(false);
  const std::string trouble = run.AwaitTrouble("keep.free_space");
  CHECK(absl::StrContains(trouble, "waiting for disk space"));
  // Those that a start needs stay.
  CHECK(grown.Images() == std::vector<std::string>{"000006", "000008"});
  const StatusReport waiting = run.Status();
  CHECK(waiting.fragments[0].open_round == 0);
  CHECK(absl::StrContains(run.View("a")->notice, "keep.free_space"));
  run.fs.set_space(UINT64_MAX);
  run.clock.Advance(absl::Seconds(1));
  REQUIRE(
      Eventually([&] { return run.Status().fragments[0].open_round == 9; }));
  Advance(run, 9);
  CHECK(run.coordinator->NotReady().empty());
}

TEST_CASE("for space the recent images go, and those of keep.every stay") {
  Grown grown(/*keep_every=*/4);
  TestRun& run = grown.run;
  // The two blobs after image 0 are not enough.
  grown.SetFree(grown.round + run.options.keep_free_bytes - 3 * grown.image);
  run.Pause(false);
  REQUIRE(
      Eventually([&] { return run.Status().fragments[0].open_round == 9; }));
  CHECK(grown.Images() ==
        std::vector<std::string>{"000000", "000004", "000006", "000008"});
}

bool HasFinding(TestRun& run, HealthFinding::Kind kind) {
  const StatusReport status = run.Status();
  return std::ranges::count(status.health, kind, &HealthFinding::kind) > 0;
}

TEST_CASE("no deadline runs while an upload waits for disk space") {
  TestRun run(2);
  REQUIRE(run.Start().ok());
  run.JoinAll();
  REQUIRE(run.Deliver("a", run.NextUpdate("a")).ok());
  const TestUpdate b = run.NextUpdate("b");
  run.fs.set_full("/b.");
  // The worker retries for longer than the round's deadline of ten minutes.
  for (int attempt = 0; attempt < 200; ++attempt) {
    REQUIRE(run.Deliver("b", b).status().code() == Code::kResourceExhausted);
    run.clock.Advance(absl::Seconds(5));
    REQUIRE(run.Status().fragments[0].open_round == 1);
  }
  CHECK(HasFinding(run, HealthFinding::kDisk));
  CHECK_FALSE(HasFinding(run, HealthFinding::kStuckWorker));
  run.fs.set_full("");
  REQUIRE(run.Deliver("b", b).ok());
  REQUIRE(run.AwaitVersion(1).ok());
  CHECK(run.digest() == CalmDigest(1));
  CHECK_FALSE(HasFinding(run, HealthFinding::kDisk));
}

TEST_CASE("a start on a full disk waits, says so and goes on by itself") {
  TestRun run(2);
  REQUIRE(run.Start().ok());
  run.JoinAll();
  Advance(run, 1);
  const Digest digest = run.digest();
  const uint64_t epoch = run.Status().fencing.epoch;
  run.End();
  run.fs.set_full("journal-");
  // Without anybody who waits it ends, and nothing has changed.
  CHECK(run.Start().code() == Code::kResourceExhausted);
  run.fs.KillProcess();
  std::vector<std::string> told;
  run.options.wait_for_space = [&](const std::string& why) {
    told.push_back(why);
    if (told.size() == 3) run.fs.set_full("");
    return true;
  };
  REQUIRE(run.Start().ok());
  REQUIRE(told.size() == 3);
  CHECK(absl::StrContains(told[0], "the start waits for disk space"));
  CHECK(absl::StrContains(told[0], "journal-"));
  CHECK(run.Status().fencing.epoch == epoch + 1);
  CHECK(run.digest() == digest);
  run.JoinAll();
  Advance(run, 2);
  // Asked to stop instead.
  run.End();
  run.fs.set_full("journal-");
  run.options.wait_for_space = [](const std::string&) { return false; };
  CHECK(run.Start().code() == Code::kResourceExhausted);
}

TEST_CASE("the file system is asked for its free space once a second") {
  TestRun run(1);
  int asked = 0;
  run.fs.hook = [&](HookedFileSystem::Call call, const std::string&) {
    asked += call == HookedFileSystem::Call::kFreeBytes;
  };
  REQUIRE(run.Start().ok());
  run.JoinAll();
  for (int i = 0; i < 20; ++i) REQUIRE(run.View("a").ok());
  const int before = run.Status().not_ready.empty() ? asked : 0;
  CHECK(before == 1);
  run.clock.Advance(absl::Seconds(1));
  for (int i = 0; i < 20; ++i) REQUIRE(run.View("a").ok());
  CHECK(asked == 2);
}

TEST_CASE("what a reader resolved stays when retention would take it") {
  TestRun run(2);
  run.options.keep_images = 2;
  run.options.keep_every = 0;
  REQUIRE(run.Start().ok());
  run.JoinAll();
  Advance(run, 1);
  const absl::StatusOr<VersionSource> source =
      run.coordinator->DescribeVersion(std::nullopt);
  REQUIRE(source.ok());
  const std::vector<VersionStore::Step>& chain = source->files[0];
  REQUIRE(chain.size() == 2);  // Image 0, blob 1.
  Advance(run, 9);
  CHECK(run.FilesWith("v000002.blob").empty());
  for (const VersionStore::Step& step : chain) {
    INFO("version " << step.version);
    const absl::StatusOr<ServedFile> served =
        run.coordinator->FindFile(step.digest);
    REQUIRE(served.ok());
    CHECK(run.fs.Exists(served->path));
  }
}

}  // namespace
}  // namespace diloco
