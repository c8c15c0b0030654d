#include "coordinator/runtime/pruner.h"

#include <algorithm>
#include <optional>
#include <set>
#include <utility>

#include "common/base/failing_jobs.h"
#include "common/base/logging.h"
#include "coordinator/store/deletion_marks.h"
#include "coordinator/store/state_dir.h"
#include "coordinator/store/unknown_files.h"
#include "coordinator/versions/whole_models.h"

namespace diloco {
namespace {

// The newest one, and the one before it should that be damaged.
constexpr int kSnapshotsForStart = 2;
// Rejected updates that stay on disk longer than their round's others, for each
// fragment.
constexpr size_t kKeptEvidence = 4;
// Some file systems free space late. The wait for a small deletion is limited,
// because an upload may have taken the space at once.
constexpr absl::Duration kLateSpace = absl::Minutes(5);

void WarnUnlessOk(const std::string& what, const absl::Status& status) {
  NoteJob(what, status);
  if (status.ok()) return;
  DILOCO_LOG(WARNING) << "failed to " << what << " error=\"" << status.message()
                      << "\"";
}

}  // namespace

uint64_t RoomFor(uint64_t bytes) {
  constexpr uint64_t kLeastOverhead = 16'384;
  return bytes + std::max(kLeastOverhead, bytes / 64);
}

Pruner::Pruner(const CoordinatorOptions& options, VersionStore& versions,
               SpoolStore& spools, ModelKeeper& keeper)
    : options_(options),
      versions_(versions),
      spools_(spools),
      keeper_(keeper),
      fragments_(options.layout.fragments.size()),
      covered_(fragments_) {}

void Pruner::RemoveLeftovers(const State& state) {
  if (versions_.in_store()) return;
  FileSystem* const fs = options_.fs;
  const auto remove = [fs](const std::string& path) {
    WarnUnlessOk("delete leftover files", fs->Remove(path));
  };
  // An operator may have put back a lost model that the summary has forgotten.
  const bool all_known =
      MissingModels(state, versions_.AllRestorable()).empty();
  for (const ListedFile& file : ListVersionFiles(fs, options_.state_dir)) {
    if (file.fragment >= fragments_ || file.ending == kBrokenSuffix) continue;
    if (file.ending == kStagedSuffix ||
        file.version > state.fragments[file.fragment].version ||
        (all_known &&
         !versions_.Find(file.fragment, file.version, file.suffix).has_value()))
      remove(file.path);
  }
  for (const char* name : {kJournalHead, kSummaryFile, kHistoryFile,
                           kSettingsFile, kRunFileSettings}) {
    const std::string path = JoinPath(options_.state_dir, name) + kStagedSuffix;
    if (fs->Exists(path)) remove(path);
  }
  if (!all_known) return;
  std::vector<std::set<uint64_t>> rounds(fragments_);
  versions_.ReadIndex([&rounds](const VersionIndex& index) {
    for (const auto& [key, entry] : index.versions)
      rounds[key.first].insert(entry.round.value_or(0));
  });
  for (uint32_t f = 0; f < fragments_; ++f) {
    WarnUnlessOk("delete discarded uploads",
                 spools_.Prune(f, state.fragments[f].first_round - 1,
                               kKeptEvidence, rounds[f]));
  }
}

void Pruner::Prune(uint32_t fragment) {
  if (awaited_.free_bytes > 0 && HasFree(awaited_.free_bytes)) awaited_ = {};
  Apply(fragment, options_.keep_images, keeper_.Models(), kKeptEvidence,
        options_.clock->Now());
}

KeptFiles Pruner::FilesToKeep(uint32_t fragment, uint64_t recent,
                              const std::vector<KeptModel>& models) const {
  KeptFiles kept = versions_.FilesToKeep(fragment, recent, models);
  const Covered& covered = covered_[fragment];
  kept.changes_from = std::max(kept.changes_from, covered.changes_from);
  kept.rounds_from = covered.round + 1;
  return kept;
}

uint64_t Pruner::BytesBeyond(const std::vector<KeptModel>& models,
                             bool without_changes) const {
  const std::vector<KeptModel> all = NeededModels();
  uint64_t stored = 0, needed = 0;
  for (uint32_t f = 0; f < fragments_; ++f) {
    KeptFiles files = FilesToKeep(f, kSnapshotsForStart, all);
    files.snapshots_from = files.changes_from = 0;
    stored += keeper_.BytesOf(f, files);
    files = FilesToKeep(f, kSnapshotsForStart, models);
    if (without_changes)
      files.changes_from = std::max(files.changes_from, covered_[f].version);
    needed += keeper_.BytesOf(f, files);
  }
  return stored - std::min(stored, needed);
}

std::vector<uint64_t> Pruner::Apply(uint32_t fragment, uint64_t recent,
                                    const std::vector<KeptModel>& models,
                                    size_t evidence, Instant now) {
  KeptFiles kept = FilesToKeep(fragment, recent, models);
  // While there is room, a late worker finds a model's bytes of int4 changes.
  if (const uint64_t newest = Snapshot(fragment, 0).value_or(0);
      options_.spread_snapshots && evidence > 0)
    kept.changes_from = std::min(kept.changes_from, std::max(newest, 8UL) - 7);
  // Should the newest snapshot be damaged, the one before it and the uploads
  // since then still lead to every later version.
  const uint64_t base = Snapshot(fragment, 1).value_or(0);
  const uint64_t round = versions_.Version(fragment, base).round.value_or(0);
  // One fragment's success must not hide another's failures.
  const std::string of =
      fragments_ > 1 ? " of fragment " + std::to_string(fragment) : "";
  WarnUnlessOk(
      "delete old uploads" + of,
      spools_.Prune(fragment, std::max(round, covered_[fragment].round),
                    evidence, kept.rounds));
  versions_.ForgetRounds(fragment, round, kept.rounds);
  // A store run drops its files when it publishes a version.
  if (versions_.in_store()) return {};
  const auto deleted = versions_.Prune(fragment, kept, now);
  WarnUnlessOk("delete old versions" + of, deleted.status());
  return deleted.value_or(std::vector<uint64_t>());
}

void Pruner::MakeRoom(uint64_t free_bytes,
                      const std::function<bool(uint32_t)>& write_snapshot) {
  for (uint32_t f = 0; f < fragments_; ++f) Prune(f);
  // Giving up the versions in a store would free nothing here.
  if (options_.store != nullptr || HasFree(free_bytes)) return;
  for (const ListedFile& file :
       ListVersionFiles(options_.fs, options_.state_dir)) {
    if (!file.ending.empty()) options_.fs->Remove(file.path).IgnoreError();
  }
  uint64_t recent = std::clamp<uint64_t>(
      versions_.Snapshots(0).size(), kSnapshotsForStart, options_.keep_images);
  for (; recent >= kSnapshotsForStart && !HasFree(free_bytes); --recent)
    Shrink(recent, options_.clock->Now(), kLateSpace);
  GiveUpModels(kKeptPeriodically, /*age=*/1, free_bytes,
               [&] { return HasFree(free_bytes); });
  // While deleting frees nothing, a slow reader and the uploads stay too.
  if (options_.clock->Now() < awaited_.until) return;
  for (uint32_t f = 0; f < fragments_ && !HasFree(free_bytes); ++f)
    DropCoveredUploads(f);
  // Any deletion may let a snapshot fit, which costs less than the next one.
  bool wrote = false;
  const auto done = [&] {
    if (wrote || HasFree(free_bytes)) return true;
    for (uint32_t f = 0; f < fragments_ && write_snapshot && !wrote; ++f)
      wrote = SnapshotFits(f) && write_snapshot(f);
    return wrote;
  };
  if (done()) return;
  // Most readers have finished, and the others can resolve again.
  Shrink(kSnapshotsForStart, absl::InfiniteDuration(), kLateSpace);
  do {
    GiveUpModels(kKeptForAnyReason, /*age=*/0, free_bytes, done);
  } while (!done() && DropCoveredChanges(free_bytes));
}

std::vector<KeptModel> Pruner::NeededModels() const {
  std::vector<KeptModel> models = keeper_.Models();
  std::erase_if(models, [](const KeptModel& kept) {
    return kept.reasons == kKeptAsRecent;
  });
  return models;
}

void Pruner::Shrink(uint64_t recent, Instant now, absl::Duration patience) {
  const uint64_t free = FreeBytes();
  const auto deleted_bytes = [this] {
    return versions_.deleted_bytes() + spools_.deleted_bytes();
  };
  const uint64_t deleted_before = deleted_bytes();
  const std::vector<KeptModel> models = NeededModels();
  for (uint32_t f = 0; f < fragments_; ++f) {
    for (const uint64_t version :
         Apply(f, recent, models, /*evidence=*/0, now)) {
      DILOCO_LOG(WARNING)
          << "deleted a snapshot for disk space fragment=" << f
          << " version=" << version
          << " hint=\"keep.last and keep.every hold only while there is room\"";
    }
  }
  const uint64_t deleted = deleted_bytes() - deleted_before;
  // Uploads and other writers may take a part of the space at once.
  const uint64_t expected = free + deleted / 4;
  if (deleted == 0 || HasFree(expected)) return;
  awaited_ = {std::max(awaited_.free_bytes, expected),
              std::max(awaited_.until, options_.clock->Now() + patience)};
  DILOCO_LOG(WARNING)
      << "deleting files has freed no disk space, so the kept models stay "
         "hint=\"look for a volume snapshot, hard links, or a process that has "
         "the files open or fills the disk\"";
}

bool Pruner::ReachesBack(const KeptModel& kept, size_t age) const {
  for (uint32_t f = 0; f < fragments_; ++f) {
    const uint64_t version = kept.model.fragments[f];
    const uint64_t before = Snapshot(f, 1).value_or(0);  // A start needs it.
    if (version < Snapshot(f, age).value_or(0) && version != before)
      return true;
  }
  return false;
}

bool Pruner::MustStay(const KeptModel& kept) const {
  // Between the two newest snapshots, a model frees only uploads. Those may be
  // held with its snapshot, a risk that is not taken with a promised model.
  const size_t age = kept.promised() ? 0 : 1;
  for (uint32_t f = 0; f < fragments_; ++f) {
    if (versions_.IsHeld(f, kept.model.fragments[f]) &&
        kept.model.fragments[f] < Snapshot(f, age).value_or(0))
      return true;
  }
  return (kept.reasons & kKeptByPin) != 0 || !ReachesBack(kept, /*age=*/0);
}

// Another model may be rebuilt from all the files of this one.
bool Pruner::HasOwnFiles(const KeptModel& kept) const {
  std::vector<KeptModel> others = NeededModels();
  const uint64_t spare = BytesBeyond(others);
  std::erase_if(others, [&kept](const KeptModel& other) {
    return other.model.version == kept.model.version;
  });
  return BytesBeyond(others) > spare;
}

bool Pruner::CanFree(uint64_t free_bytes, bool without_changes) const {
  std::vector<KeptModel> staying = NeededModels();
  std::erase_if(staying,
                [this](const KeptModel& kept) { return !MustStay(kept); });
  const uint64_t spare = BytesBeyond(staying, without_changes);
  return HasFree(free_bytes - std::min(free_bytes, spare));
}

void Pruner::GiveUpModels(uint32_t most_worth, size_t age, uint64_t free_bytes,
                          const std::function<bool()>& done) {
  // No model is given up for room that the run could never make.
  if (done() || !CanFree(free_bytes, /*without_changes=*/false)) return;
  std::vector<KeptModel> models = NeededModels();
  std::erase_if(models,
                [this](const KeptModel& kept) { return MustStay(kept); });
  std::ranges::stable_sort(models, {}, &KeptModel::Worth);
  while (options_.clock->Now() >= awaited_.until && !done()) {
    const auto next = std::ranges::find_if(models, [&](const KeptModel& kept) {
      return kept.Worth() <= most_worth && ReachesBack(kept, age) &&
             HasOwnFiles(kept);
    });
    if (next == models.end()) return;
    const KeptModel kept = std::move(*next);
    models.erase(next);
    const DeletionMarks marks(options_.fs, options_.state_dir);
    const bool marked = marks.Add(kept.model).ok();
    keeper_.GiveUp(kept, kDeletedForSpace);
    Shrink(kSnapshotsForStart, options_.clock->Now(),
           kept.promised() ? absl::InfiniteDuration() : kLateSpace);
    // Some file systems have room for an empty file only now.
    if (!marked) marks.Add(kept.model).IgnoreError();
  }
}

void Pruner::KeepEvidence(const UpdateRefused& refused) {
  if (refused.digest == Digest()) return;  // The part had not arrived.
  WarnUnlessOk("keep a rejected update",
               spools_.Quarantine(refused.fragment, refused.round,
                                  refused.worker, refused.digest));
}

uint64_t Pruner::FreeBytes() const {
  return options_.fs->FreeBytes(options_.state_dir).value_or(UINT64_MAX);
}

std::optional<uint64_t> Pruner::Snapshot(uint32_t fragment, size_t age) const {
  return versions_.ReadIndex(
      [&](const VersionIndex& index) -> std::optional<uint64_t> {
        const auto begin = index.versions.lower_bound({fragment, 0});
        size_t seen = 0;
        for (auto it = index.versions.upper_bound({fragment, UINT64_MAX});
             it != begin;) {
          --it;
          if (it->second.theta_image.bytes > 0 && seen++ == age)
            return it->first.second;
        }
        return std::nullopt;
      });
}

bool Pruner::SnapshotFits(uint32_t fragment) const {
  const VersionEntry newest =
      versions_.Version(fragment, Snapshot(fragment, 0).value_or(0));
  return HasFree(
      RoomFor(newest.theta_image.bytes + newest.momentum_image.bytes));
}

// Only these uploads can rebuild the newest snapshot, so that snapshot is
// verified first.
void Pruner::DropCoveredUploads(uint32_t fragment) {
  const uint64_t newest = Snapshot(fragment, 0).value_or(0);
  const std::optional<uint64_t> round =
      versions_.Version(fragment, newest).round;
  Covered& covered = covered_[fragment];
  if (!round.has_value() || std::exchange(covered.checked, newest) == newest ||
      !versions_.HasGoodImage(fragment, newest)) {
    return;
  }
  covered.version = newest;
  covered.round = *round;
  Apply(fragment, kSnapshotsForStart, NeededModels(), /*evidence=*/0,
        options_.clock->Now());
  DILOCO_LOG(WARNING) << "deleted uploads for disk space; the newest snapshot "
                         "cannot be rebuilt if it is damaged fragment="
                      << fragment << " version=" << newest;
}

// The snapshot's own change stays for the workers, which are one version
// behind.
bool Pruner::DropCoveredChanges(uint64_t free_bytes) {
  if (options_.clock->Now() < awaited_.until ||
      !CanFree(free_bytes, /*without_changes=*/true))
    return false;
  bool dropped = false;
  for (Covered& covered : covered_)
    dropped |=
        std::exchange(covered.changes_from, covered.version) != covered.version;
  if (!dropped) return false;
  DILOCO_LOG(WARNING) << "deleted changes for disk space; until the next "
                         "snapshots, a damaged one may need a backup";
  Shrink(kSnapshotsForStart, absl::InfiniteDuration(), kLateSpace);
  return true;
}

}  // namespace diloco
