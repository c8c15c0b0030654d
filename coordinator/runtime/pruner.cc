#include "coordinator/runtime/pruner.h"

#include <optional>
#include <utility>

#include "common/base/logging.h"

namespace diloco {
namespace {

// The newest one, and the one before it should that be damaged.
constexpr int kSnapshotsForStart = 2;
// Rejected updates that stay on disk longer than their round's others, for each
// fragment.
constexpr size_t kKeptEvidence = 4;

void WarnUnlessOk(const char* what, const absl::Status& status) {
  if (status.ok()) return;
  DILOCO_LOG(WARNING) << "failed to " << what << " error=\"" << status.message()
                      << "\"";
}

// The oldest round that may be aggregated again.
std::optional<uint64_t> OldestClosedRound(const VersionIndex& index,
                                          uint32_t fragment) {
  const auto first = index.rounds.lower_bound({fragment, 0});
  if (first == index.rounds.end() || first->first.first != fragment ||
      !first->second.closed.has_value()) {
    return std::nullopt;
  }
  return first->first.second;
}

}  // namespace

Pruner::Pruner(const CoordinatorOptions& options, VersionStore& versions,
               SpoolStore& spools)
    : options_(options),
      versions_(versions),
      spools_(spools),
      kept_{options.keep_every, options.image_every},
      fragments_(options.layout.fragments.size()),
      covered_by_(fragments_) {}

void Pruner::Prune(uint32_t fragment) {
  // Should the newest snapshot be damaged, the one before it and the uploads
  // since then still lead to every later version.
  if (const std::optional<uint64_t> base = Snapshot(fragment, 1)) {
    if (const std::optional<uint64_t> round =
            versions_.Version(fragment, *base).round) {
      PruneUploads(fragment, *round, kKeptEvidence);
      versions_.ForgetRounds(fragment, *round);
    }
  }
  // A store run drops its files when it publishes a version.
  if (versions_.in_store()) return;
  WarnUnlessOk("delete old versions", versions_
                                          .Prune(fragment, options_.keep_images,
                                                 kept_, options_.clock->Now())
                                          .status());
}

void Pruner::MakeRoom(uint64_t free_bytes) {
  for (uint32_t f = 0; f < fragments_; ++f) Prune(f);
  // Giving up the versions in a store would free nothing here.
  if (options_.store != nullptr || HasFree(free_bytes)) return;
  for (uint32_t f = 0; f < fragments_; ++f) {
    const std::optional<uint64_t> oldest = versions_.ReadIndex(
        [f](const VersionIndex& index) { return OldestClosedRound(index, f); });
    if (oldest.has_value()) PruneUploads(f, *oldest - 1, /*evidence=*/0);
  }
  DropSnapshots(kept_, free_bytes);
  if (kept_.every != 0) DropSnapshots({}, free_bytes);
  for (uint32_t f = 0; f < fragments_ && !HasFree(free_bytes); ++f) {
    DropCoveredUploads(f);
  }
  // Last, what is kept for readers: most have finished, and the others can
  // resolve again.
  for (uint32_t f = 0; f < fragments_ && !HasFree(free_bytes); ++f) {
    versions_.Prune(f, kSnapshotsForStart, {}, absl::InfiniteDuration())
        .IgnoreError();
  }
}

void Pruner::KeepEvidence(const UpdateRefused& refused) {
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

void Pruner::PruneUploads(uint32_t fragment, uint64_t round, size_t evidence) {
  WarnUnlessOk("delete old uploads", spools_.Prune(fragment, round, evidence));
}

void Pruner::DropSnapshots(const KeptImages& spared, uint64_t free_bytes) {
  for (bool more = true; more && !HasFree(free_bytes);) {
    more = false;
    for (uint32_t f = 0; f < fragments_; ++f) {
      const absl::StatusOr<std::optional<uint64_t>> dropped =
          versions_.DropOldestImage(f, kSnapshotsForStart, spared,
                                    options_.clock->Now());
      WarnUnlessOk("delete an old snapshot", dropped.status());
      const std::optional<uint64_t> version = dropped.value_or(std::nullopt);
      if (!version.has_value()) continue;
      more = true;
      DILOCO_LOG(WARNING)
          << "deleted a snapshot "
          << (kept_.Has(*version) ? "of keep.every " : "")
          << "for disk space fragment=" << f << " version=" << *version
          << " hint=\"keep.last and keep.every hold only while there is room\"";
    }
  }
}

// They are what rebuilds the newest snapshot, so that is read back first.
void Pruner::DropCoveredUploads(uint32_t fragment) {
  const uint64_t newest = Snapshot(fragment, 0).value_or(0);
  const std::optional<uint64_t> round =
      versions_.Version(fragment, newest).round;
  if (!round.has_value() ||
      std::exchange(covered_by_[fragment], newest) == newest ||
      !versions_.HasGoodImage(fragment, newest)) {
    return;
  }
  PruneUploads(fragment, *round, /*evidence=*/0);
  DILOCO_LOG(WARNING) << "deleted uploads for disk space; the newest snapshot "
                         "cannot be rebuilt if it is damaged fragment="
                      << fragment << " version=" << newest;
}

}  // namespace diloco
