#include "coordinator/runtime/pruner.h"

#include <algorithm>
#include <optional>
#include <set>

#include "common/base/failing_jobs.h"
#include "common/base/logging.h"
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
      fragments_(options.layout.fragments.size()) {}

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
  Apply(fragment, options_.keep_images, kKeptEvidence, options_.clock->Now());
}

std::vector<uint64_t> Pruner::Apply(uint32_t fragment, uint64_t recent,
                                    size_t evidence, Instant now) {
  KeptFiles kept = versions_.FilesToKeep(fragment, recent, keeper_.Models());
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
  WarnUnlessOk("delete old uploads" + of,
               spools_.Prune(fragment, round, evidence, kept.rounds));
  versions_.ForgetRounds(fragment, round, kept.rounds);
  // A store run drops its files when it publishes a version.
  if (versions_.in_store()) return {};
  const auto deleted = versions_.Prune(fragment, kept, now);
  WarnUnlessOk("delete old versions" + of, deleted.status());
  return deleted.value_or(std::vector<uint64_t>());
}

void Pruner::MakeRoom(uint64_t free_bytes) {
  for (uint32_t f = 0; f < fragments_; ++f) Prune(f);
  // Deleting the versions in a store would free nothing here.
  if (options_.store != nullptr || HasFree(free_bytes)) return;
  for (const ListedFile& file :
       ListVersionFiles(options_.fs, options_.state_dir)) {
    if (!file.ending.empty()) options_.fs->Remove(file.path).IgnoreError();
  }
  uint64_t recent = std::clamp<uint64_t>(
      versions_.Snapshots(0).size(), kSnapshotsForStart, options_.keep_images);
  for (; recent >= kSnapshotsForStart && !HasFree(free_bytes); --recent)
    Shrink(recent, options_.clock->Now());
  // Most readers have finished, and the others can resolve again.
  if (!HasFree(free_bytes))
    Shrink(kSnapshotsForStart, absl::InfiniteDuration());
}

void Pruner::Shrink(uint64_t recent, Instant now) {
  for (uint32_t f = 0; f < fragments_; ++f) {
    for (const uint64_t version : Apply(f, recent, /*evidence=*/0, now)) {
      DILOCO_LOG(WARNING)
          << "deleted a recent snapshot for disk space fragment=" << f
          << " version=" << version
          << " hint=\"keep.last holds only while there is room\"";
    }
  }
}

void Pruner::KeepEvidence(const UpdateRefused& refused) {
  if (refused.digest == Digest()) return;  // The part had not arrived.
  WarnUnlessOk("keep a rejected update",
               spools_.Quarantine(refused.fragment, refused.round,
                                  refused.worker, refused.digest));
}

bool Pruner::HasFree(uint64_t bytes) const {
  return options_.fs->FreeBytes(options_.state_dir).value_or(UINT64_MAX) >=
         bytes;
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

}  // namespace diloco
