// Backups, restores and copies of a run in a store. The stored run has 15
// journal objects. Version 2 is published in the 11th, and version 3 in the
// 14th. The 12th accepts an update of round 3, and the 13th closes that round.

#include "coordinator/offline/in_store/store_backup.h"

#include <atomic>
#include <cstdint>
#include <filesystem>
#include <map>
#include <memory>
#include <string>
#include <utility>

#include "common/base/status_macros.h"
#include "coordinator/offline/in_store/store_verify.h"
#include "coordinator/offline/lineage.h"
#include "coordinator/remote/inventory.h"
#include "coordinator/remote/object_names.h"
#include "tests/support/catch.h"
#include "tests/support/fault_file_system.h"
#include "tests/support/memory_bucket.h"
#include "tests/support/source_path.h"

namespace diloco {
namespace {

using ObjectsByKey = std::map<std::string, std::string>;

ObjectsByKey GoldenObjects() {
  const std::filesystem::path dir =
      testing::GoldenPath("runs/134b5c9/store/objects");
  ObjectsByKey objects;
  for (const auto& file : std::filesystem::recursive_directory_iterator(dir)) {
    if (!file.is_regular_file()) continue;
    objects[file.path().lexically_relative(dir)] =
        ReadFile(FileSystem::Posix(), file.path()).value();
  }
  return objects;
}

void EraseBelow(StoredObjects& objects, const std::string& prefix) {
  MutexLock lock(&objects.mu);
  std::erase_if(objects.by_key, [&](const auto& object) {
    return object.first.starts_with(prefix);
  });
}

void CutJournalAfter(StoredObjects& objects, uint64_t last) {
  while (objects.by_key.erase(JournalObject(++last)) > 0) {
  }
}

void PruneVersion(StoredObjects& objects, const std::string& name) {
  EraseBelow(objects, "manifests/f00/" + name);
  EraseBelow(objects, "versions/f00/" + name);
}

void NoProgress(uint64_t) {}

// One run of dilococtl, or one start of a coordinator, with an empty cache.
class StoreProcess {
 public:
  StoreProcess(StoredObjects& objects, FileSystem* fs,
               MemoryBucket::Hook hook = nullptr)
      : fs_(fs), dir_(NewNameBeside(fs, "cache")) {
    store.bucket = std::make_unique<MemoryBucket>(objects, std::move(hook));
    StoreLocation location;
    location.takeover_after = absl::Milliseconds(60);
    store.mirror = Mirror::Open({store.bucket.get(), location, dir_, "genesis",
                                 4096, fs, &clock_})
                       .value();
    store.leadership = std::make_unique<Leadership>(*store.mirror);
  }

  absl::Status Lead() {
    return store.leadership->Acquire({.while_waiting = [this](bool) {
      clock_.Advance(absl::Hours(1));
      return absl::OkStatus();
    }});
  }

  absl::StatusOr<std::unique_ptr<RunArchive>> Archive() const {
    RETURN_IF_ERROR(store.mirror->CatchUp());
    return RunArchive::ReadAllRounds(fs_, dir_);
  }

  absl::Status CheckStart() const {
    const auto archive = Archive();
    const Layout layout = BuildLayout({{"weight", {100}}}, 1).value();
    const VersionStore none(fs_, dir_);
    return CheckRunCanContinue(
        *store.bucket, archive.ok() ? (*archive)->state() : State(),
        archive.ok() ? (*archive)->versions() : none, layout, Threads::Real());
  }

  StoreVerdict Verify() const {
    REQUIRE(store.mirror->CatchUp().ok());
    return VerifyStore(*store.mirror, [](const Finding&) {}).value();
  }

  absl::Status RollBackTo(uint64_t version) {
    RETURN_IF_ERROR(Lead());
    return RollBack(fs_, dir_, version, "", store.leadership.get()).status();
  }

  absl::StatusOr<RunCopy> BackUp(const std::string& out = "backup") const {
    return BackUpStore(*store.mirror, out, NoProgress);
  }

  absl::Status Restore(const std::string& backup = "backup") {
    RETURN_IF_ERROR(store.mirror->CatchUp());
    return RestoreIntoStore(
               backup, store, [this] { return Lead(); }, "", NoProgress)
        .status();
  }

 private:
  FileSystem* const fs_;
  const std::string dir_;
  ManualClock clock_;

 public:
  StoreRun store;
};

struct GoldenStore {
  GoldenStore() { objects.by_key = GoldenObjects(); }
  StoreProcess On(StoredObjects& which, MemoryBucket::Hook hook = nullptr) {
    return {which, &fs, std::move(hook)};
  }
  void CheckRollbackRepairs() {
    const StoreVerdict verdict = On(objects).Verify();
    CHECK_FALSE(verdict.can_continue);
    REQUIRE(verdict.intact_version == 2);
    REQUIRE(On(objects).RollBackTo(2).ok());
    CHECK(On(objects).CheckStart().ok());
    CHECK(On(objects).Verify().good);
  }

  FaultFileSystem fs;
  StoredObjects objects, empty;
};

TEST_CASE_METHOD(GoldenStore,
                 "a bucket that is ahead of its journal needs a rollback") {
  // After object 12 the only sign is a version from a round that is still open.
  const uint64_t last = GENERATE(11, 12);
  CutJournalAfter(objects, last);
  EraseBelow(objects, kUploadObjects);
  CHECK(absl::IsDataLoss(On(objects).CheckStart()));
  CheckRollbackRepairs();
  for (const auto& [key, bytes] : objects.by_key)
    CHECK_THAT(key, !Catch::Contains("v000003"));
}

TEST_CASE_METHOD(GoldenStore, "an upload alone shows a lost end of a journal") {
  CutJournalAfter(objects, 11);
  PruneVersion(objects, "v000003");
  CHECK_THAT(On(objects).CheckStart().ToString(),
             Catch::Contains("dilococtl rollback RUN_FILE --to 2"));
  CHECK_FALSE(On(objects).Verify().can_continue);
  EraseBelow(objects, kUploadObjects);
  CHECK(On(objects).CheckStart().ok());
  CHECK(On(objects).Verify().good);
}

TEST_CASE_METHOD(GoldenStore, "no new run begins among the objects of one") {
  CutJournalAfter(objects, 0);
  CHECK(absl::IsDataLoss(On(objects).CheckStart()));
  CHECK(On(empty).CheckStart().ok());
}

TEST_CASE_METHOD(GoldenStore,
                 "a journal that is ahead of its objects needs a rollback") {
  SECTION("a slice of the newest version") {
    objects.by_key.erase("versions/f00/v000003-000003/state/00000.0");
  }
  SECTION("an accepted update") {
    CutJournalAfter(objects, GENERATE(12, 13));
    PruneVersion(objects, "v000003");
    EraseBelow(objects, kUploadObjects);
  }
  CHECK_THAT(On(objects).CheckStart().ToString(),
             Catch::Contains("is missing"));
  CheckRollbackRepairs();
}

TEST_CASE_METHOD(GoldenStore, "a start needs the slices of accepted updates") {
  CutJournalAfter(objects, 12);
  PruneVersion(objects, "v000003");
  EraseBelow(objects, kUploadObjects);
  const auto archive = On(objects).Archive().value();
  const auto& [worker, update] = *archive->rounds().back().updates.begin();
  const std::string name = UploadName(0, 3, worker, update.value.digest);
  objects.by_key[name + kManifestSuffix] = "manifest";
  CHECK(absl::IsDataLoss(On(objects).CheckStart()));
  const std::string directory = UploadName(0, 3, worker, Sha256("slices"));
  objects.by_key[SliceObject(directory, 0, 1)] = "second attempt";
  CHECK(On(objects).CheckStart().ok());
}

TEST_CASE_METHOD(GoldenStore,
                 "a damaged old version stops no start or backup") {
  objects.by_key.at("versions/f00/v000001-000001/theta/00000.0").back() ^= 1;
  const StoreVerdict verdict = On(objects).Verify();
  CHECK_FALSE(verdict.good);
  CHECK(verdict.can_continue);
  CHECK(On(objects).CheckStart().ok());
  const RunCopy copy = On(objects).BackUp().value();
  REQUIRE(copy.left_out.size() == 1);
  CHECK(copy.left_out[0].version == 1);
  CHECK_FALSE(fs.Exists("backup/objects/manifests/f00/v000001-000001/theta"));
  CHECK(fs.Exists("backup/objects/manifests/f00/v000002-000002/theta"));
}

TEST_CASE_METHOD(GoldenStore, "a backup outlasts the retention of a store") {
  const bool newest = GENERATE(false, true);
  const ObjectsByKey all = objects.by_key;
  CutJournalAfter(objects, 11);
  // The run advances between the reads of a manifest and of its slice.
  const std::string pruned = newest ? "v000002" : "v000001";
  const auto advance = [&](MemoryBucket::Stage, const std::string& key) {
    if (key.starts_with("versions/f00/" + pruned)) {
      objects.by_key = all;
      PruneVersion(objects, pruned);
    }
    return absl::OkStatus();
  };
  const absl::StatusOr<RunCopy> copy = On(objects, advance).BackUp();
  REQUIRE(copy.status() == absl::OkStatus());
  CHECK(copy->version == (newest ? 3 : 2));
  CHECK(copy->left_out.empty());
  REQUIRE(On(empty).Restore() == absl::OkStatus());
  CHECK(On(empty).Verify().intact_version == copy->version);
}

TEST_CASE_METHOD(GoldenStore, "a backup that has lost a file is not restored") {
  REQUIRE(On(objects).BackUp().ok());
  const std::string name =
      GENERATE(as<std::string>{}, "settings.txt",
               "objects/manifests/f00/v000003-000003/state",
               "objects/versions/f00/v000001-000001/change/00000.0");
  REQUIRE(fs.Remove("backup/" + name).ok());
  CHECK_FALSE(VerifyStoreBackup(&fs, "backup", [](const Finding&) {}).value());
  CHECK_THAT(On(empty).Restore().ToString(), Catch::Contains(name));
  CHECK(empty.by_key.empty());
}

TEST_CASE_METHOD(GoldenStore, "a restore needs an empty prefix") {
  REQUIRE(On(objects).BackUp().ok());
  if (GENERATE(false, true)) CutJournalAfter(objects, 0);
  const ObjectsByKey before = objects.by_key;
  CHECK(absl::IsAlreadyExists(On(objects).Restore()));
  CHECK(objects.by_key == before);
}

TEST_CASE_METHOD(GoldenStore,
                 "an interrupted restore does not start, and is continued") {
  REQUIRE(On(objects).BackUp().ok());
  const auto original = On(objects).Archive().value();
  REQUIRE(On(objects).RollBackTo(1).ok());
  REQUIRE(On(objects).BackUp("other").ok());
  int interrupted = 0;
  for (int writes = 1;; ++writes) {
    CAPTURE(writes);
    StoredObjects target;
    std::atomic<int> left = writes;
    const auto die = [&](MemoryBucket::Stage stage, const std::string& key) {
      if (stage == MemoryBucket::kWritten && key != kLeaderObject) --left;
      return left > 0 ? absl::OkStatus() : absl::InternalError("killed");
    };
    const bool finished = On(target, die).Restore().ok();
    if (!finished && target.by_key.contains(kRestoreObject)) {
      ++interrupted;
      CHECK_THAT(On(target).CheckStart().ToString(),
                 Catch::Contains("unfinished restore"));
      CHECK(absl::IsAlreadyExists(On(target).Restore("other")));
    } else if (!finished) {
      CHECK_FALSE(On(target).Archive().ok());
    }
    if (!finished) REQUIRE(On(target).Restore() == absl::OkStatus());
    CHECK(On(target).CheckStart().ok());
    CHECK(On(target).Verify().good);
    const auto restored = On(target).Archive().value();
    CHECK(restored->DigestOf(0, 3) == original->DigestOf(0, 3));
    CHECK(restored->rounds().size() == original->rounds().size());
    CHECK(restored->state().lineage != original->state().lineage);
    if (finished) break;
  }
  CHECK(interrupted > 22);  // There are 11 slices, and a manifest for each.
}

}  // namespace
}  // namespace diloco
