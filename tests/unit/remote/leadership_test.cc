// Who leads a run in a store: takeovers, lost replies, and leaders that cannot
// work.

#include "coordinator/remote/leadership.h"

#include <atomic>
#include <cstdint>
#include <memory>
#include <string>
#include <utility>
#include <vector>

#include "absl/status/status.h"
#include "absl/strings/str_cat.h"
#include "common/io/file_system.h"
#include "coordinator/remote/object_names.h"
#include "coordinator/store/state_dir.h"
#include "tests/support/catch.h"
#include "tests/unit/remote/store_machine.h"

namespace diloco {
namespace {

TEST_CASE_METHOD(
    TwoMachines,
    "a deposed leader commits nothing, and a lost reply counts once") {
  REQUIRE(first.Lead().ok());
  first.lose_reply = true;
  CHECK(absl::IsDeadlineExceeded(first.Commit("a")));
  CHECK(first.journal->Commit().ok());
  REQUIRE(WriteFileAtomic(&first.fs, "state/settings.txt", "text").ok());
  REQUIRE(first.leadership->SaveFiles({"settings.txt"}).ok());

  REQUIRE(second.Lead().ok());
  CHECK(second.looks > 0);
  CHECK(second.payloads == std::vector<std::string>{"a"});
  CHECK(ReadFile(&second.fs, "state/settings.txt").value() == "text");
  CHECK(absl::IsAborted(first.Commit("stale")));
  CHECK(absl::IsAborted(first.journal->Commit()));
  CHECK(absl::IsAborted(first.leadership->SaveFiles({"settings.txt"})));
  REQUIRE(second.Commit("b").ok());

  // After a clean stop, nobody waits.
  second.journal.reset();
  second.leadership.reset();
  REQUIRE(first.Lead().ok());
  CHECK(first.looks == 0);
  CHECK(first.payloads == std::vector<std::string>{"a", "b"});
}

TEST_CASE_METHOD(
    TwoMachines,
    "a journal with a missing or altered object is not continued") {
  REQUIRE(first.Lead().ok());
  for (const char* payload : {"a", "b", "c"})
    REQUIRE(first.Commit(payload).ok());
  first.journal.reset();
  first.leadership.reset();
  const int damage = GENERATE(0, 1, 2);
  if (damage == 0) objects.by_key.erase(JournalObject(3));
  if (damage == 1) objects.by_key[JournalObject(3)][9] ^= 1;
  if (damage == 2)
    objects.by_key[JournalObject(3)] = objects.by_key[JournalObject(4)];
  const auto before = objects.by_key;
  const absl::Status status = second.Lead();
  CHECK(absl::IsDataLoss(status));
  CHECK_THAT(status.ToString(), Catch::Contains(JournalObject(3)));
  CHECK(objects.by_key == before);
}

TEST_CASE_METHOD(TwoMachines,
                 "a store and a state directory belong to one run") {
  REQUIRE(first.Lead().ok());
  StoreMachine other(objects, "other");
  CHECK_THAT(other.Lead().ToString(), Catch::Contains("holds the run \"run\""));

  REQUIRE(second.fs.CreateDirs("state").ok());
  REQUIRE(
      WriteFileAtomic(&second.fs, JoinPath("state", SegmentName(1)), "").ok());
  CHECK_THAT(second.Lead().ToString(),
             Catch::Contains("holds a run without a store"));

  first.leadership.reset();
  objects.by_key.clear();
  CHECK_THAT(first.Lead().ToString(),
             Catch::Contains("is the cache of a run in"));
}

TEST_CASE_METHOD(TwoMachines, "a copy of the leader's cache has to wait") {
  REQUIRE(first.Lead().ok());
  REQUIRE(first.Commit("a").ok());
  REQUIRE(second.fs.CreateDirs("state").ok());
  const std::string mark = JoinPath("state", kStoreMark);
  REQUIRE(WriteFileAtomic(&second.fs, mark, *ReadFile(&first.fs, mark)).ok());
  REQUIRE(second.Lead().ok());
  CHECK(second.looks > 0);

  // The directory itself does not, also after a crash.
  second.Crash();
  second.looks = 0;
  REQUIRE(second.Lead().ok());
  CHECK(second.looks == 0);
}

TEST_CASE_METHOD(TwoMachines, "a standby is as patient as the leader") {
  first.takeover_after = absl::Hours(5);
  REQUIRE(first.Lead().ok());
  first.Crash();
  second.takeover_after = absl::Milliseconds(6);
  REQUIRE(second.Lead().ok());
  CHECK(second.looks == 5);
}

TEST_CASE_METHOD(TwoMachines, "a standby waits out whatever goes wrong") {
  REQUIRE(first.Lead().ok());
  first.Crash();
  const absl::Status trouble = GENERATE(
      absl::FailedPreconditionError("HTTP 404"),
      absl::ResourceExhaustedError("quota"), absl::InternalError("unknown"));
  // If only writes fail, the standby sees a silence that is not the leader's.
  const bool reads_too = GENERATE(false, true);
  second.takeover_after = absl::Milliseconds(6);
  second.on_look = [&] {
    second.FailRequests(
        [&, failing = second.looks < 5](MemoryBucket::Stage stage) {
          return failing && (reads_too || stage != MemoryBucket::kRead)
                     ? trouble
                     : absl::OkStatus();
        });
    second.leadership->AnnounceStandby();
  };
  REQUIRE(second.Lead().ok());
  CHECK(second.looks >= 5);
  CHECK(second.journal_writes == 1);
  CHECK(second.leadership->report().errors > 0);
  CHECK(second.leadership->report().trouble.empty());
}

TEST_CASE_METHOD(TwoMachines, "a standby that could not serve claims nothing") {
  REQUIRE(first.Lead().ok());
  first.Stop();
  second.takeover_after = absl::Milliseconds(6);
  second.could_serve = [&] { return second.looks >= 3; };
  REQUIRE(second.Lead().ok());
  CHECK(second.looks == 3);
}

TEST_CASE_METHOD(TwoMachines, "a leader in trouble stays without a standby") {
  first.takeover_after = absl::Milliseconds(6);
  REQUIRE(first.Lead().ok());
  first.leadership->NoteOwnTrouble("the disk is full");
  first.clock.Advance(absl::Seconds(1));
  first.AwaitRequests(8);
  const int beats = first.beats;
  first.AwaitRequests(16);
  CHECK(first.beats > beats);
}

TEST_CASE_METHOD(TwoMachines, "a leader in trouble yields while it commits") {
  first.takeover_after = absl::Milliseconds(6);
  REQUIRE(first.Lead().ok());
  first.leadership->NoteOwnTrouble("the disk is full");
  first.clock.Advance(absl::Seconds(1));
  second.takeover_after = absl::Milliseconds(6);
  second.on_look = [&] {
    second.leadership->AnnounceStandby();
    REQUIRE(first.Commit("join").ok());
  };
  REQUIRE(second.Lead().ok());
  CHECK(absl::IsAborted(first.Commit("stale")));
}

TEST_CASE_METHOD(TwoMachines, "a leader that cannot commit stops beating") {
  first.takeover_after = absl::Milliseconds(6);
  REQUIRE(first.Lead().ok());
  first.fs.set_space(0);
  REQUIRE(absl::IsResourceExhausted(first.Commit("a")));
  first.clock.Advance(absl::Hours(1));
  first.AwaitRequests(8);
  const int beats = first.beats;
  first.AwaitRequests(8);
  CHECK(first.beats == beats);

  first.fs.set_space(UINT64_MAX);
  REQUIRE(first.journal->Commit().ok());
  first.AwaitRequests(8);
  CHECK(first.beats > beats);
}

TEST_CASE_METHOD(TwoMachines,
                 "a leader lets go only if it cannot tell whether it leads") {
  first.takeover_after = absl::Milliseconds(6);
  REQUIRE(first.Lead().ok());
  const bool reads_too = GENERATE(false, true);
  first.FailRequests([reads_too](MemoryBucket::Stage stage) {
    return reads_too || stage != MemoryBucket::kRead
               ? absl::PermissionDeniedError("refused")
               : absl::OkStatus();
  });
  CHECK(absl::IsDeadlineExceeded(first.Commit("never")));
  first.AwaitRequests(8);
  first.clock.Advance(absl::Hours(1));
  first.AwaitRequests(8);
  CHECK(first.leadership->IsCutOff() == reads_too);

  if (reads_too) {
    first.FailRequests(nullptr);
    first.AwaitRequests(8);
    CHECK(!first.leadership->IsCutOff());
  } else {
    // The leader learns of a successor although its commit gets no answer.
    REQUIRE(second.Lead().ok());
    StoreMachine::Await([&] { return !first.leadership->report().leads; });
  }
}

TEST_CASE_METHOD(TwoMachines, "a leader lets go while a heartbeat hangs") {
  first.takeover_after = absl::Milliseconds(6);
  REQUIRE(first.Lead().ok());
  std::atomic<bool> hangs = false, released = false;
  first.FailRequests([&](MemoryBucket::Stage stage) {
    hangs = stage == MemoryBucket::kWrite;
    while (hangs && !released) absl::SleepFor(absl::Milliseconds(1));
    return absl::OkStatus();
  });
  StoreMachine::Await([&] { return hangs.load(); });
  first.clock.Advance(absl::Hours(1));
  CHECK(first.leadership->IsCutOff());
  released = true;
  first.FailRequests(nullptr);
  StoreMachine::Await([&] { return !first.leadership->IsCutOff(); });
}

}  // namespace

}  // namespace diloco
