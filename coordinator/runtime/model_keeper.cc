#include "coordinator/runtime/model_keeper.h"

#include <algorithm>
#include <optional>
#include <utility>

#include "absl/strings/str_cat.h"
#include "absl/strings/str_format.h"
#include "common/base/logging.h"
#include "common/base/quantities.h"
#include "common/base/status_macros.h"
#include "coordinator/remote/leadership.h"
#include "coordinator/remote/retention.h"
#include "coordinator/store/deletion_marks.h"

namespace diloco {

Cadence KeepEvery(const CoordinatorOptions& options) {
  const auto fragments = static_cast<uint32_t>(options.layout.fragments.size());
  return {options.keep_every * (options.keep_in_rounds ? 1 : fragments),
          options.keep_in_rounds, options.policy.whole_rounds ? fragments : 0};
}

// The journal does not know at once what `prune` has deleted.
absl::StatusOr<Restorable> ModelKeeper::ListStore(
    const std::vector<std::string>& prefixes) const {
  Restorable stored(options_.layout.fragments.size());
  const auto add = [&](const Bucket::Page& keys) {
    for (const std::string& key : keys) {
      const std::optional<VersionPart> part = VersionPart::Parse(key);
      if (part.has_value() && part->kind == VersionPart::kTheta &&
          RetainedFile(versions_, *part).has_value())
        stored[part->fragment].insert(part->version);
    }
    return absl::OkStatus();
  };
  for (const std::string& prefix : prefixes)
    RETURN_IF_ERROR(options_.store->bucket().ForEachPage(prefix, "", add));
  return stored;
}

absl::StatusOr<std::vector<KeepChanged>> ModelKeeper::Adopt(
    const State& state) const {
  const auto last = static_cast<uint64_t>(options_.keep_images);
  const bool knows_last = state.kept.last > 0;
  if (state.epoch == 0 || (knows_last && state.kept.last <= last))
    return std::vector<KeepChanged>();
  ASSIGN_OR_RETURN(const Restorable restorable,
                   options_.store != nullptr ? ListStore({kVersionObjects})
                                             : versions_.AllRestorable());
  const std::vector<KeptModel> models = state.kept.All();
  Restorable snapshots, staying;
  for (uint32_t f = 0; f < restorable.size(); ++f) {
    const std::vector<uint64_t> versions = versions_.Snapshots(f);
    snapshots.emplace_back(versions.begin(), versions.end());
    // Retention lags by a snapshot, which is no sign of a higher keep.last.
    const KeptFiles files =
        versions_.FilesToKeep(f, knows_last ? last : last + 1, models);
    std::erase_if(staying.emplace_back(snapshots.back()),
                  [&files](uint64_t one) { return !files.HasSnapshot(one); });
  }
  // Releases up to 0.4.0 made no promises. They kept the first snapshot at or
  // after each multiple.
  const bool promises = state.kept.every.has_value();
  const Cadence every = KeepEvery(options_);
  const uint64_t fragments = restorable.size();
  const uint64_t period = options_.keep_every * fragments;
  const uint64_t reach =
      (versions_.in_store() ? 1 : options_.image_every) * fragments;
  std::vector<KeepChanged> changes;
  for (const KeptModel& kept : models) {
    if (!promises && !IsWhole(kept.model, restorable)) {
      changes.push_back({kept.model, 0, kKeptForAnyReason,
                         "was not kept by an earlier release"});
    }
  }
  std::set<uint64_t> periods;
  for (const ModelVersion& model : WholeModels(versions_, restorable)) {
    const bool has_snapshots =
        (every.parts == 0 || !model.IsMidRound()) && IsWhole(model, snapshots);
    const bool first = period > 0 && model.version % period < reach &&
                       has_snapshots &&
                       periods.insert(model.version / period).second;
    if (!promises && (first || every.Includes(model))) {
      changes.push_back({model, kKeptPeriodically, 0, "is kept by keep.every"});
    } else if (has_snapshots && !IsWhole(model, staying)) {
      changes.push_back({model, kKeptPeriodically, 0,
                         "stays from an earlier setting of keep"});
    }
  }
  return changes;
}

void ModelKeeper::Follow(const KeptModels& kept) {
  MutexLock lock(&mu_);
  if (kept_ != kept) kept_ = kept;
}

std::vector<KeptModel> ModelKeeper::Models() const {
  MutexLock lock(&mu_);
  KeptModels kept = kept_;
  for (const KeepChanged& change : proposed_) kept.Apply(change);
  return kept.All();
}

void ModelKeeper::Propose(KeepChanged change) {
  MutexLock lock(&mu_);
  proposed_.push_back(std::move(change));
}

std::vector<KeepChanged> ModelKeeper::TakeProposals() {
  MutexLock lock(&mu_);
  const auto first =
      static_cast<ptrdiff_t>(std::exchange(taken_, proposed_.size()));
  return {proposed_.begin() + first, proposed_.end()};
}

void ModelKeeper::Settle(size_t count) {
  MutexLock lock(&mu_);
  const DeletionMarks marks(options_.fs, options_.state_dir);
  for (size_t i = 0; i < count; ++i) {
    if (proposed_[i].removed == kKeptForAnyReason)
      marks.Remove(proposed_[i].model);
  }
  proposed_.erase(proposed_.begin(),
                  proposed_.begin() + static_cast<ptrdiff_t>(count));
  taken_ -= count;
}

void ModelKeeper::Forget(const KeptModel& kept, const std::string& why) {
  if (kept.promised()) {
    DILOCO_LOG(WARNING) << "kept " << kept.Describe() << " " << why;
  }
  Propose({kept.model, 0, kKeptForAnyReason, why});
}

void ModelKeeper::NoteDropping(uint32_t fragment,
                               std::set<uint64_t> snapshots) {
  MutexLock lock(&mu_);
  dropping_[fragment] = std::move(snapshots);
}

void ModelKeeper::NoteDamaged(VersionIndex::Key snapshot) {
  MutexLock lock(&mu_);
  damaged_.insert(snapshot);
}

uint64_t ModelKeeper::BytesOf(uint32_t fragment, const KeptFiles& files) const {
  const uint64_t upload = PartFileBytes(
      options_.policy.fragments.CodecOf(fragment, options_.policy.codec_up),
      options_.layout.fragments[fragment].elements);
  return versions_.ReadIndex([&](const VersionIndex& index) {
    uint64_t bytes = 0;
    const auto end = index.versions.upper_bound({fragment, UINT64_MAX});
    for (auto it = index.versions.lower_bound({fragment, 0}); it != end; ++it) {
      const auto& [key, entry] = *it;
      if (files.HasSnapshot(key.second))
        bytes += entry.theta_image.bytes + entry.momentum_image.bytes;
      // A deleted change has taken its round's uploads along.
      if (!files.HasChange(key.second) || entry.blob.bytes == 0) continue;
      bytes += entry.blob.bytes;
      const auto round = index.rounds.find({fragment, entry.round.value_or(0)});
      if (round == index.rounds.end()) continue;
      if (const std::optional<RoundClosed>& closed = round->second.closed)
        bytes += closed->members.size() * upload;
    }
    return bytes;
  });
}

uint64_t ModelKeeper::StoredBytes() const {
  uint64_t bytes = 0;
  for (uint32_t f = 0; f < options_.layout.fragments.size(); ++f)
    bytes += BytesOf(f, KeptFiles());
  return bytes;
}

absl::Status ModelKeeper::CheckRoom(const ModelVersion& model,
                                    uint64_t round_bytes) const {
  std::vector<KeptModel> models = Models();
  std::erase_if(models, [](const KeptModel& kept) { return !kept.promised(); });
  // A pin of such a model takes no more room now, and spares it from `prune`.
  for (const KeptModel& kept : models) {
    if (kept.model.version == model.version) return absl::OkStatus();
  }
  models.push_back({model});
  ASSIGN_OR_RETURN(uint64_t room, options_.fs->FreeBytes(options_.state_dir));
  room += StoredBytes();
  uint64_t kept_bytes = 0;
  for (uint32_t f = 0; f < model.fragments.size(); ++f) {
    KeptFiles files = versions_.FilesToKeep(f, /*recent=*/1, models);
    files.snapshots_from = files.changes_from = UINT64_MAX;
    kept_bytes += BytesOf(f, files);
  }
  if (kept_bytes + round_bytes <= room) return absl::OkStatus();
  return absl::FailedPreconditionError(absl::StrFormat(
      "version %d does not fit: the kept versions would take %s and the run "
      "needs %s to continue, but %s has room for %s. Export it to another "
      "disk, run dilococtl prune, or enlarge the disk",
      model.version, FormatBytes(kept_bytes), FormatBytes(round_bytes),
      options_.state_dir, FormatBytes(room)));
}

absl::StatusOr<std::string> ModelKeeper::Pin(const KeepRequest& request,
                                             const State& state,
                                             uint64_t round_bytes) {
  // After a restart, the index still has files that were deleted before it.
  if (!versions_.in_store()) versions_.ForgetDeleted(/*ask_disk=*/true);
  Restorable restorable = versions_.AllRestorable();
  {
    MutexLock lock(&mu_);
    for (const auto& [fragment, snapshots] : dropping_) {
      for (const uint64_t version : snapshots)
        restorable[fragment].erase(version);
    }
  }
  ASSIGN_OR_RETURN(
      const ModelVersion model,
      FindModel(request.name, state, WholeModels(versions_, restorable)));
  if (options_.store == nullptr) {
    RETURN_IF_ERROR(CheckRoom(model, round_bytes));
  } else {
    std::vector<std::string> prefixes;
    prefixes.reserve(model.fragments.size());
    for (uint32_t f = 0; f < model.fragments.size(); ++f)
      prefixes.push_back(VersionPrefix(kVersionObjects, f, model.fragments[f]));
    ASSIGN_OR_RETURN(const Restorable stored, ListStore(prefixes));
    if (!IsWhole(model, stored)) {
      return absl::NotFoundError(
          absl::StrCat("version ", model.version,
                       " is no longer in the store; dilococtl inspect lists "
                       "those that are"));
    }
  }
  Propose({model, kKeptByPin, 0,
           absl::StrCat("is pinned", request.reason.empty() ? "" : ": ",
                        request.reason)});
  const std::string warning = MidSyncWarning(model, state, versions_.Models());
  return absl::StrCat("version ", model.version, " is pinned",
                      warning.empty() ? "" : "; warning: ", warning);
}

absl::StatusOr<std::string> ModelKeeper::Request(const KeepRequest& request,
                                                 const State& state,
                                                 uint64_t round_bytes) {
  if (request.action == KeepRequest::kPin)
    return Pin(request, state, round_bytes);
  std::vector<ModelVersion> models;
  if (request.action == KeepRequest::kForgetLost) {
    for (uint32_t f = 0; f < state.fragments.size(); ++f) Audit(f);
    for (const KeptModel& kept : Lost()) {
      Forget(kept, "is lost, and no longer expected");
      models.push_back(kept.model);
    }
    return "lost versions that are no longer expected: " +
           VersionRanges(VersionsOf(models));
  }
  for (const KeptModel& kept : Models()) {
    if ((kept.reasons & kKeptByPin) != 0) models.push_back(kept.model);
  }
  const auto model = FindModel(request.name, state, models);
  if (!model.ok()) {
    return absl::NotFoundError(absl::StrCat(
        "version ", request.name.ToString(),
        " is not pinned; pinned: ", VersionRanges(VersionsOf(models))));
  }
  Propose({*model, 0, kKeptByPin, "is unpinned"});
  return absl::StrCat("version ", model->version, " is no longer pinned");
}

void ModelKeeper::Audit(uint32_t fragment) {
  // The index learns of a version before this class does, so it is read later.
  const std::vector<KeptModel> models = Models();
  const std::set<uint64_t> restorable = versions_.RestorableOf(fragment);
  {
    MutexLock lock(&mu_);
    missing_.erase(missing_.lower_bound({fragment, 0}),
                   missing_.upper_bound({fragment, UINT64_MAX}));
    for (const KeptModel& kept : models) {
      const uint64_t version = kept.model.fragments[fragment];
      if (kept.promised() && (!restorable.contains(version) ||
                              damaged_.contains({fragment, version})))
        missing_.emplace(fragment, kept.model.version);
    }
  }
  // If the store fails, the next audit asks again.
  const std::vector<KeptModel> pruned =
      options_.store == nullptr
          ? DeletionMarks(options_.fs, options_.state_dir).Among(Lost())
          : PrunedAmong(options_.store->bucket(), Lost())
                .value_or(std::vector<KeptModel>());
  for (const KeptModel& kept : pruned)
    Forget(kept, "was deleted by dilococtl prune");
}

std::vector<KeptModel> ModelKeeper::Lost() const {
  std::set<uint64_t> versions;
  {
    MutexLock lock(&mu_);
    for (const auto& [fragment, version] : missing_) versions.insert(version);
  }
  if (versions.empty()) return {};
  std::vector<KeptModel> lost = Models();
  std::erase_if(lost, [&versions](const KeptModel& kept) {
    return !kept.promised() || !versions.contains(kept.model.version);
  });
  return lost;
}

std::string ModelKeeper::finding() const {
  const std::vector<KeptModel> lost = Lost();
  if (lost.empty()) return "";
  return absl::StrCat(
      "kept ", lost.front().Describe(), " is missing",
      lost.size() > 1 ? absl::StrCat(", and so are ", lost.size() - 1, " more")
                      : "",
      ". Find what deletes the run's files, such as a lifecycle rule. "
      "dilococtl "
      "verify lists the losses, and dilococtl unpin --lost accepts them");
}

}  // namespace diloco
