// The journal's objects over time: packing, the fencing that must survive it,
// and the repair of losses.

#include <cstdint>
#include <random>
#include <string>
#include <vector>

#include "absl/strings/str_cat.h"
#include "coordinator/remote/journal_packing.h"
#include "coordinator/remote/store_log.h"
#include "coordinator/remote/stored_files.h"
#include "coordinator/store/state_dir.h"
#include "tests/support/catch.h"
#include "tests/unit/remote/store_machine.h"

namespace diloco {
namespace {

struct PackedRun : TwoMachines {
  // Commits as a leader does, and packs as its keeper does.
  void Work(StoreMachine& leader, int commits) {
    for (int i = 0; i < commits; ++i) {
      REQUIRE(
          leader.Commit(all.emplace_back(absl::StrCat("commit ", all.size())))
              .ok());
      const uint64_t size = leader.mirror->log().size();
      if (!IsPackDue(packed, size)) continue;
      const JournalObjects& journal = leader.mirror->objects();
      packed = WritePack(journal, journal.Repair().value(), size).value().last;
    }
  }

  std::vector<std::string> Keys(const std::string& prefix) {
    return MemoryBucket(objects).List(prefix).value();
  }
  void Lose(const std::string& key) {
    REQUIRE(MemoryBucket(objects).Remove({key}).ok());
  }

  std::vector<std::string> all;
  uint64_t packed = 0;
};

TEST_CASE("the keys of the journal are parsed, and nothing else is") {
  CHECK(ObjectRange::Parse(PackObject(17, 32)) ==
        ObjectRange{PackObject(17, 32), 17, 32});
  CHECK(ObjectRange::Parse("packs/000000000256")->first == 129);
  CHECK(ObjectRange::Parse(JournalObject(7)) == SingleObject(7));
  CHECK(PackObject(17, 32) < PackObject(1, 48));
  for (const char* key :
       {"journal/", "journal/0", "journal/1x", "packs/5", "packs/3-4",
        "packs/300-", "packs/4-0", "journal/99999999999999999999999", "leader"})
    CHECK(!ObjectRange::Parse(key).has_value());
}

TEST_CASE_METHOD(PackedRun, "a long journal takes few objects and requests") {
  REQUIRE(first.Lead().ok());
  Work(first, 500);
  REQUIRE(first.Lead().ok());
  Work(first, 1500);
  first.Stop();
  CHECK(Keys(kPackObjects).size() <= 7);
  // The two claims stay.
  CHECK(Keys(kJournalObjects).size() <=
        2 + kUnpackedObjects + kLeastPackObjects);
  REQUIRE(second.Lead().ok());
  CHECK(second.payloads == all);
  CHECK(second.requests < 70);
}

TEST_CASE_METHOD(PackedRun, "a former leader is fenced after any packing") {
  REQUIRE(first.Lead().ok());
  Work(first, 20);
  // The old leader's commit must notice the takeover before its heartbeat does.
  StoreMachine::Await([&] { return first.beats > 0; });
  first.lose_reply = GENERATE(false, true);
  const bool unanswered = first.lose_reply;
  if (unanswered) CHECK(!first.Commit(all.emplace_back("unanswered")).ok());
  REQUIRE(second.Lead().ok());
  Work(second, 100);
  CHECK(absl::IsAborted(first.Commit("stale")));
  REQUIRE(second.Lead().ok());
  REQUIRE(first.Lead().ok());
  CHECK(first.payloads == all);
}

TEST_CASE_METHOD(PackedRun, "a claim in a part that was packed is void") {
  REQUIRE(first.Lead().ok());
  Work(first, 5);
  StoreMachine follower(objects);
  REQUIRE(follower.Open().ok());
  REQUIRE(follower.mirror->CatchUp().ok());

  // The candidate is paused just before its claim, while the leader works on.
  second.before_write = [&] { Work(first, 100); };
  second.takeover_after = absl::Milliseconds(6);
  REQUIRE(second.Lead().ok());
  CHECK(second.journal_writes == 2);
  CHECK(second.payloads == all);
  CHECK(absl::IsAborted(first.Commit("stale")));

  // The void claim continues the follower's journal, and must not mislead it.
  REQUIRE(follower.mirror->Glance().ok());
  REQUIRE(follower.mirror->CatchUp().ok());
  CHECK(follower.mirror->log().end().last() ==
        second.mirror->log().end().last());
}

TEST_CASE_METHOD(PackedRun, "whatever the store loses is put back") {
  std::mt19937 random(GENERATE(range(0, 20)));
  REQUIRE(first.Lead().ok());
  Work(first, 1 + static_cast<int>(random() % 120));
  const bool running = random() % 2 == 0;
  if (!running) first.Crash();
  std::vector<std::string> keys = Keys(kJournalObjects);
  for (const std::string& pack : Keys(kPackObjects)) keys.push_back(pack);
  // One object stays, since an empty prefix is taken for another store.
  keys.erase(keys.begin() + static_cast<int>(random() % keys.size()));
  for (const std::string& key : keys) {
    if (random() % 3 == 0) Lose(key);
  }
  if (running) {
    REQUIRE(!first.mirror->objects().Repair().value().Gap().has_value());
  } else {
    REQUIRE(first.Lead().ok());
  }
  first.Stop();
  REQUIRE(second.Lead().ok());
  CHECK(second.payloads == all);
}

TEST_CASE_METHOD(PackedRun, "a reader without a cache refuses any loss") {
  REQUIRE(first.Lead().ok());
  Work(first, 60);
  first.Stop();
  const std::vector<std::string> packs = Keys(kPackObjects);
  REQUIRE(packs.size() == 2);
  const int damage = GENERATE(0, 1, 2, 3);
  if (damage < 2) Lose(packs[damage]);
  if (damage == 2) Lose(JournalObject(packed + 1));
  if (damage == 3) objects.by_key.at(packs[1])[40] ^= 1;
  REQUIRE(second.Open().ok());
  CHECK(absl::IsDataLoss(second.mirror->CatchUp()));
}

TEST_CASE_METHOD(PackedRun, "a cache does not undo a continuation") {
  REQUIRE(first.Lead().ok());
  Work(first, 6);
  StoreMachine::Await([&] { return first.beats > 0; });
  for (uint64_t number = 4; number <= 7; ++number) Lose(JournalObject(number));
  REQUIRE(second.Lead().ok());
  REQUIRE(second.Commit("other").ok());
  second.Stop();
  const std::vector<std::string> before = Keys(kJournalObjects);
  CHECK(absl::IsAborted(first.mirror->objects().Repair().status()));
  first.Crash();
  CHECK_THAT(first.Lead().ToString(),
             Catch::Contains("another coordinator continued without it"));
  CHECK(Keys(kJournalObjects) == before);
}

TEST_CASE_METHOD(PackedRun, "a cache that has lost files is fetched again") {
  REQUIRE(first.Lead().ok());
  Work(first, 300);
  REQUIRE(first.Lead().ok());
  first.Stop();
  const uint32_t segment = GENERATE(1, 2);
  REQUIRE(first.fs.Remove(JoinPath("state", SegmentName(segment))).ok());
  REQUIRE(first.Lead().ok());
  CHECK(first.payloads == all);
}

TEST_CASE_METHOD(PackedRun, "only the current copy of a file stays") {
  REQUIRE(first.Lead().ok());
  const auto save = [&](const std::string& text) {
    REQUIRE(WriteFileAtomic(&first.fs, "state/settings.txt", text).ok());
    REQUIRE(first.leadership->SaveFiles({"settings.txt"}).ok());
    return first.mirror->log().end();
  };
  const auto tend = [&](const v1::JournalPoint& point) {
    return TendStoredFiles(first.bucket, point, &first.fs, "state");
  };
  save("a");
  const v1::JournalPoint stale = save("b");
  const v1::JournalPoint current = save("a");
  // A stale point has the same content as outdated, but spares the new copy.
  REQUIRE(tend(stale).ok());
  CHECK(Keys(kCopyObjects).size() == 2);
  REQUIRE(tend(current).ok());
  REQUIRE(Keys(kCopyObjects).size() == 1);

  Lose(Keys(kCopyObjects)[0]);
  REQUIRE(tend(current).ok());
  REQUIRE(second.Lead().ok());
  CHECK(ReadFile(&second.fs, "state/settings.txt").value() == "a");

  Lose(Keys(kCopyObjects)[0]);
  REQUIRE(first.fs.Remove("state/settings.txt").ok());
  CHECK(absl::IsDataLoss(tend(current)));
}

}  // namespace
}  // namespace diloco
