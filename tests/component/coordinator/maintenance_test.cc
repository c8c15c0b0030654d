// Backups, checks, exports and full disks must not cost a run its models.
#include <algorithm>
#include <future>
#include <vector>

#include "absl/strings/match.h"
#include "coordinator/offline/lineage.h"
#include "coordinator/offline/prune_disk.h"
#include "coordinator/offline/run_copy.h"
#include "coordinator/offline/run_room.h"
#include "coordinator/store/journal_summary.h"
#include "tests/component/coordinator/spread_run.h"

namespace diloco {
namespace {

// A paused run that keeps the models of rounds 0, 6, 12 and so on.
struct Keeping : SpreadRun {
  Keeping() {
    options.keep_every = 6;
    options.policy.lease = options.policy.suspect_after = absl::Hours(9);
    options.keep_free_bytes = 1'000'000;
    Begin();
    Train(34);
    AwaitSnapshots();
    wanted = Status().reserved_bytes;
  }
  // The pruner's thread answers a request only between its passes.
  void AwaitPruner(KeepRequest::Action action = KeepRequest::kUnpin) {
    std::promise<void> answered;
    coordinator->ChangeKept({action}, [&](const absl::StatusOr<std::string>&) {
      answered.set_value();
    });
    answered.get_future().wait();
  }
  // That thread makes a pass for each snapshot that is due, and one more. A
  // pass has ended after three answers.
  void AwaitSnapshots() {
    for (uint32_t answer = 0; answer < 3 * (kParts + 1); ++answer)
      AwaitPruner();
  }
  void SetFree(uint64_t bytes) { fs.set_space(fs.bytes_used() + bytes); }
  // Lets the coordinator find the shortage several times, minutes apart.
  void LetPrunerWork() {
    for (int i = 0; i < 4; ++i) {
      clock.Advance(i == 0 ? absl::Seconds(1) : absl::Minutes(4));
      Status();
      AwaitSnapshots();
    }
  }
  size_t Kept() { return Archive()->state().kept.Promised().size(); }
  bool Has(HealthFinding::Kind kind) {
    const StatusReport status = Status();
    return std::ranges::count(status.health, kind, &HealthFinding::kind) > 0;
  }
  // Deletes the models that only keep.every keeps, and returns their versions.
  std::vector<uint64_t> Prune(bool dry_run = false) {
    const auto archive = Archive();
    std::vector<KeptModel> spared = archive->state().kept.All();
    std::erase_if(spared, [](const KeptModel& kept) {
      return kept.reasons == kKeptPeriodically;
    });
    return PruneDisk(*archive, spared, dry_run).value().deleted;
  }

  uint64_t wanted = 0;  // The free space that the next round needs.
};

constexpr uint64_t kShortage = 70'000;

TEST_CASE("a full disk waits for prune, and deletes no kept model") {
  Keeping run;
  const size_t before = run.Kept();
  // Files that no model needs meet the first shortages.
  for (const uint64_t shortage : {kShortage, kShortage, kShortage / 10}) {
    run.SetFree(run.wanted - shortage);
    run.LetPrunerWork();
  }
  CHECK(absl::StrContains(run.AwaitTrouble(), "waiting for disk space"));
  CHECK(run.Has(HealthFinding::kDisk));
  CHECK(run.Kept() == before);
  CHECK(run.Problems(kStateDir) == "");

  const std::vector<uint64_t> doomed = run.Prune(/*dry_run=*/true);
  CHECK(run.Kept() == before);
  CHECK(run.Prune() == doomed);
  CHECK(std::ranges::count(doomed, 24) == 1);
  CHECK(run.Problems(kStateDir) == "");
  run.clock.Advance(absl::Seconds(1));
  REQUIRE(Eventually([&] { return !run.Has(HealthFinding::kDisk); }));
  run.fs.set_space(UINT64_MAX);
  run.Train(1);
  // The journal now has what the marks have said.
  REQUIRE(Eventually([&] { return run.FilesWith("state/DELETED-").empty(); }));
  CHECK_FALSE(run.Has(HealthFinding::kLostVersion));
  CHECK(run.Problems(kStateDir) == "");
}

TEST_CASE("a prune of a stopped run on a full disk is no loss") {
  Keeping run;
  run.End();
  run.SetFree(0);
  REQUIRE_FALSE(run.Prune().empty());
  run.fs.set_space(UINT64_MAX);
  CHECK(run.Problems(kStateDir) == "");
  REQUIRE(BackUp(&run.fs, kStateDir, "backup", IgnoreProgress).ok());
  CHECK(run.Problems("backup") == "");

  REQUIRE(WriteFileAtomic(&run.fs, "state/DELETED-v000400-r000100", "").ok());
  REQUIRE(run.Start().ok());
  REQUIRE(Eventually([&] { return run.FilesWith("state/DELETED-").empty(); }));
  run.End();
  CHECK(run.Problems(kStateDir) == "");
}

TEST_CASE("another keep.every applies only to new models") {
  Keeping run;
  run.End();
  const uint64_t every = GENERATE(0, 7);
  run.options.keep_every = every;
  run.Begin();
  run.Train(12);
  run.End();
  const KeptModels kept = run.Archive()->state().kept;
  const auto has = [&kept](uint64_t round) {
    return kept.Has(round * SpreadRun::kParts, kKeptPeriodically);
  };
  for (uint64_t round = 0; round <= 30; round += 6) CHECK(has(round));
  CHECK_FALSE(has(36));
  CHECK(has(35) == (every == 7));
  CHECK(run.Problems(kStateDir) == "");
}

TEST_CASE("a lower keep.last deletes none of the earlier snapshots") {
  SpreadRun run;
  run.options.spread_snapshots = false;
  run.options.keep_images = 100;
  run.Begin();
  run.Train(17);
  run.End();
  run.options.keep_images = 2;
  run.Begin();
  run.Train(17);
  run.End();
  for (const char* name : {"v000004.theta", "v000008.theta"})
    CHECK(run.FilesWith(name).size() == SpreadRun::kParts);
  CHECK(run.FilesWith("v000020.theta").empty());
  CHECK(run.Problems(kStateDir) == "");
}

TEST_CASE("a command's files must leave the run the room for its rounds") {
  Keeping run;
  const auto check = [&run](const std::string& state_dir, uint64_t bytes) {
    return CheckRoomToWrite(&run.fs, "new/model", bytes,
                            RoomOfRun(&run.fs, state_dir));
  };
  run.End();
  run.SetFree(RoomToContinue(*run.Archive()) + 4100);
  CHECK(check(kStateDir, 4100).ok());
  CHECK(absl::StrContains(check(kStateDir, 4101).message(), "need 4.10 kB"));
  CHECK(check("of-another-machine", 4101).ok());
  const auto backup =
      BackUp(&run.fs, kStateDir, "copy", IgnoreProgress, /*history=*/false);
  CHECK(absl::EndsWith(backup.status().message(), "write to another disk"));
}

TEST_CASE("a rollback without room for its snapshot writes nothing") {
  Keeping run;
  run.End();
  run.SetFree(100);
  const auto rolled = RollBack(&run.fs, kStateDir, {6, ModelName::kRound}, "");
  CHECK(absl::EndsWith(rolled.status().message(), "or free some space"));
}

TEST_CASE("damaged and temporary files go when the disk is full") {
  Keeping run;
  const size_t before = run.Kept();
  for (const char* name : {"state/images/f01-v000003.theta.broken",
                           "state/blobs/f02-v000035.blob.tmp"}) {
    REQUIRE(
        WriteFileAtomic(&run.fs, name, std::string(kShortage / 2, 'x')).ok());
  }
  run.SetFree(run.wanted - kShortage);
  run.LetPrunerWork();
  CHECK(run.Kept() == before);
  CHECK(run.fs.FreeBytes(kStateDir).value() >= run.wanted);
}

TEST_CASE("a backup leaves the run the room for its rounds") {
  Keeping run;
  const uint64_t used = run.fs.bytes_used();
  const bool fits_at_first = GENERATE(false, true);
  run.SetFree(run.wanted + (fits_at_first ? 2 * used : used / 2));
  uint64_t copied = 0, least_free = UINT64_MAX;
  const auto backup = BackUp(&run.fs, kStateDir, "copy", [&](uint64_t bytes) {
    // Another program takes most of the spare room.
    if (copied == 0) run.SetFree(run.wanted + used / 4);
    copied = bytes;
    least_free = std::min(least_free, run.fs.FreeBytes(kStateDir).value());
  });
  INFO(backup.status());
  CHECK(absl::IsResourceExhausted(backup.status()));
  CHECK(absl::StrContains(backup.status().message(), "another disk"));
  CHECK((copied > 0) == fits_at_first);
  CHECK(least_free >= run.wanted);
  CHECK(run.fs.bytes_used() == used);
}

TEST_CASE("a restore or salvage leaves the run the room for its rounds") {
  Keeping run;
  const bool salvages = GENERATE(false, true);
  const auto backup = BackUp(&run.fs, kStateDir, "backup", IgnoreProgress);
  REQUIRE(backup.ok());
  run.SetFree(run.wanted + (backup->bytes / 4));
  const auto restored = RestoreBackup(&run.fs, salvages ? kStateDir : "backup",
                                      "copy", "", salvages, IgnoreProgress);
  CHECK(absl::StrContains(restored.status().message(), "and the run "));
}

TEST_CASE("a start deletes discarded versions, and no foreign file") {
  Keeping run;
  run.End();
  const std::vector<std::string> foreign = {
      "state/images/notes.txt", "state/images/f00-v000030.theta.mine",
      "state/blobs/f00-v30.blob", "state/spool/f00-r000033/notes.txt",
      "state/mine.tmp"};
  for (const std::string& name : foreign)
    REQUIRE(WriteFileAtomic(&run.fs, name, "mine").ok());
  for (const char* name :
       {"state/images/f01-v000002.theta.tmp", "state/journal.summary.tmp"})
    REQUIRE(WriteFileAtomic(&run.fs, name, "half").ok());
  REQUIRE(RollBack(&run.fs, kStateDir, {6, ModelName::kRound}, "").ok());
  run.BeginAgainIn(kStateDir);
  std::vector<std::string> left;
  for (int number = 7; number <= 34; ++number) {
    for (const char* kind : {"-v", "-r"}) {
      for (const std::string& file : run.FilesWith(
               absl::StrCat(kind, absl::Dec(number, absl::kZeroPad6))))
        left.push_back(file);
    }
  }
  CHECK(left == std::vector<std::string>{foreign[1], foreign[3]});
  CHECK(run.FilesWith(".tmp") == std::vector<std::string>{foreign[4]});
  for (const std::string& name : foreign) CHECK(run.fs.Exists(name));
  run.Train(2);
  CHECK(run.Problems(kStateDir) == "");
}

TEST_CASE("verify tells a loss from retention, however slowly it reads") {
  Keeping run;
  const bool lost = GENERATE(false, true);
  if (lost) {
    for (const std::string& file : run.FilesWith("f02-v000000."))
      REQUIRE(run.fs.Remove(file).ok());
  }
  const int rounds_per_file = GENERATE(1, 10);
  std::vector<std::string> problems;
  int files = 0;
  const auto good =
      VerifyStateDir(&run.fs, kStateDir, [&](const Finding& finding) {
        if (finding.kind != Finding::Kind::kGood)
          problems.push_back(finding.text);
        if (++files < 60 / rounds_per_file || files % 15 == 0)
          run.Train(rounds_per_file);
      });
  REQUIRE(good.value_or(false));
  CHECK(problems ==
        (lost ? std::vector<std::string>{"kept version 0 (every) is missing"}
              : std::vector<std::string>{}));
}

TEST_CASE("an export keeps all of its files while it reads any of them") {
  SpreadRun run;
  run.options.policy.lease =
      run.options.policy.deadline.emplace(absl::Hours(9));
  run.options.policy.suspect_after = absl::Hours(8);
  run.Begin();
  run.Train(6);
  const auto source = run.coordinator->DescribeVersion(std::nullopt);
  REQUIRE(source.ok());
  for (const auto& chain : source->files) {
    for (const VersionStore::Step& step : chain) {
      CHECK(run.coordinator->FindFile(step.digest).ok());
      run.clock.Advance(kReaderPin * 3 / 4);
      run.Train(5);
    }
  }
  run.clock.Advance(kReaderPin);
  run.Train(2);
  CHECK_FALSE(run.coordinator->FindFile(source->files[0][0].digest).ok());
}

TEST_CASE("the summary of a long run stops growing, and its totals hold",
          "[.long]") {
  SpreadRun run;
  run.options.keep_every = 301;
  run.options.journal_segment_bytes = 1 << 20;
  run.Begin();
  run.Train(1400);
  run.End();
  const JournalSummary summary =
      SummariseWholeJournal(&run.fs, kStateDir).value();
  CHECK(summary.history.made.size() < 1400 * SpreadRun::kParts / 2);
  CHECK(summary.facts.size() < 2000);
  // A new summary meets a rollback to a model whose files are gone by now.
  REQUIRE(RollBack(&run.fs, kStateDir, {301, ModelName::kRound}, "").ok());
  run.options.keep_every = 0;
  run.BeginAgainIn(kStateDir);
  run.Train(20);
  run.End();
  REQUIRE(PruneDisk(*run.Archive(), {}, /*dry_run=*/false).ok());
  REQUIRE(run.FilesWith("-v000301.").empty());
  REQUIRE(run.fs.Remove("state/journal.summary").ok());
  REQUIRE(run.Start().ok());
  const VersionFacts facts =
      run.coordinator->DescribeVersion(std::nullopt).value().facts;
  CHECK(facts.workers.at(0).updates == 321 * SpreadRun::kParts);
}

}  // namespace
}  // namespace diloco
