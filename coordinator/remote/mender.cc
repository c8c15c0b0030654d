#include "coordinator/remote/mender.h"

#include <algorithm>

#include "absl/strings/str_cat.h"
#include "common/base/logging.h"
#include "common/base/status_macros.h"
#include "coordinator/remote/retention.h"

namespace diloco {
namespace {

// The time between checks of a newest version. The fragments take turns.
constexpr absl::Duration kLookEvery = absl::Seconds(15);
constexpr absl::Duration kMendAgain = absl::Seconds(2);
constexpr uint64_t kRecentVersions = 8;

// Returns the retained files of the part's version.
std::vector<VersionPart> FilesOfVersion(const VersionStore& versions,
                                        VersionPart part) {
  std::vector<VersionPart> parts;
  for (const auto kind :
       {VersionPart::kTheta, VersionPart::kState, VersionPart::kChange}) {
    part.kind = kind;
    if (RetainedFile(versions, part).has_value()) parts.push_back(part);
  }
  return parts;
}

absl::Status ReadBack(Bucket& bucket, const SliceManifest& manifest,
                      size_t slice) {
  return FetchSlice(bucket.client(), manifest.Link(bucket, slice), nullptr)
      .status();
}

}  // namespace

struct Mender::Suspicion {
  VersionPart part;
  size_t slice = 0;
  std::optional<absl::Status> verdict = {};  // Guarded by mu_.
};

void Mender::Start() {
  for (uint32_t f = 0; f < options_.manifests.fragments(); ++f) {
    const bool exact = options_.versions.ReadIndex(
        [f](const VersionIndex& index) { return index.exact.contains(f); });
    if (exact || IsNewest(options_.versions, {f, 0})) continue;
    MutexLock lock(&mu_);
    unsurveyed_.insert(f);
    patrols_.insert(f);
  }
  thread_ = options_.threads->Start([this] { Loop(); });
}

void Mender::Stop() {
  {
    MutexLock lock(&mu_);
    stopping_ = true;
    changed_.SignalAll();
  }
  if (thread_ != nullptr) std::exchange(thread_, nullptr)->Join();
}

std::shared_ptr<const Mender::Suspicion> Mender::Suspect(
    const VersionPart& part, size_t slice) {
  MutexLock lock(&mu_);
  for (const std::shared_ptr<Suspicion>& known : suspicions_) {
    if (known->part == part && known->slice == slice) return known;
  }
  changed_.SignalAll();
  return suspicions_.emplace_back(
      std::make_shared<Suspicion>(Suspicion{part, slice}));
}

std::optional<absl::Status> Mender::Verdict(const Suspicion& suspicion,
                                            absl::Duration patience) {
  const Instant end = options_.clock->Now() + patience;
  MutexLock lock(&mu_);
  while (!suspicion.verdict.has_value() && !stopping_ &&
         options_.clock->Now() < end)
    changed_.WaitFor(&mu_, end - options_.clock->Now());
  return suspicion.verdict;
}

void Mender::Discard(const std::string& key) {
  MutexLock lock(&mu_);
  discarded_.insert(key);
  changed_.SignalAll();
}

void Mender::RemoveUnpublished(const std::string& key) {
  const std::optional<VersionPart> part = VersionPart::Parse(key);
  if (!part.has_value() ||
      options_.versions.HasAnyFile(part->fragment, part->version) ||
      !options_.still_leads())
    return;
  // If this fails, so does the task, which then asks again.
  if (!options_.bucket.Remove({key}).ok()) return;
  DILOCO_LOG(WARNING)
      << "deleted a damaged slice that was not published yet key=" << key;
}

void Mender::Patrol(uint32_t fragment) {
  MutexLock lock(&mu_);
  patrols_.insert(fragment);
  changed_.SignalAll();
}

std::optional<DroppedFiles> Mender::TakeMissing(uint32_t fragment) {
  MutexLock lock(&mu_);
  if (unsurveyed_.contains(fragment)) return std::nullopt;
  return std::exchange(missing_[fragment], {});
}

void Mender::Drop(uint32_t fragment, const std::vector<VersionPart>& parts) {
  DroppedFiles dropped;
  AddDropped(parts, dropped);
  options_.versions.Drop(fragment, dropped);
  MutexLock lock(&mu_);
  AddDropped(parts, missing_[fragment]);
}

absl::Status Mender::Survey(uint32_t fragment) {
  std::vector<VersionPart> gone = RetainedParts(options_.versions, fragment);
  std::set<VersionPart> present;
  // A snapshot stays while anything is left of its two files.
  const auto whole_file = [](VersionPart part) {
    if (part.kind == VersionPart::kState) part.kind = VersionPart::kTheta;
    if (part.version == 0) part.round = 0;
    return part;
  };
  RETURN_IF_ERROR(options_.bucket.ForEachPage(
      FragmentPrefix(kVersionObjects, fragment), "",
      [&](const Bucket::Page& page) {
        for (const std::string& key : page) {
          if (const auto part = VersionPart::Parse(key))
            present.insert(whole_file(*part));
        }
        return stopping_ ? absl::CancelledError("") : absl::OkStatus();
      }));
  std::erase_if(gone, [&](const VersionPart& part) {
    return present.contains(whole_file(part)) ||
           IsNewest(options_.versions, part) ||
           !RetainedFile(options_.versions, part).has_value();
  });
  Drop(fragment, gone);
  MutexLock lock(&mu_);
  if (unsurveyed_.erase(fragment) == 0 && !gone.empty()) {
    DILOCO_LOG(WARNING) << "old versions were pruned or lost, and are no "
                           "longer offered fragment="
                        << fragment << " from=" << gone.front().version
                        << " to=" << gone.back().version
                        << " files=" << gone.size();
  }
  return absl::OkStatus();
}

absl::StatusOr<std::map<VersionPart, std::set<size_t>>> Mender::MissingSlices(
    const VersionPart& part) {
  ASSIGN_OR_RETURN(VersionPart named, options_.manifests.NameInStore(part));
  ASSIGN_OR_RETURN(const Bucket::Page listed,
                   options_.bucket.List(DirName(named.Directory()) + "/"));
  const std::set<std::string> keys(listed.begin(), listed.end());
  std::map<VersionPart, std::set<size_t>> missing;
  for (const VersionPart& file : FilesOfVersion(options_.versions, part)) {
    named.kind = file.kind;
    for (size_t i = 0; i < options_.manifests.slices(part.fragment); ++i) {
      if (!keys.contains(SliceObject(named.Directory(), i, 0)))
        missing[file].insert(i);
    }
  }
  return missing;
}

absl::Status Mender::RemoveIfDamaged(const SliceManifest& manifest,
                                     size_t slice) {
  // One bad read may be the fault of the link.
  for (int reads = 0; reads < 2; ++reads) {
    absl::Status read = ReadBack(options_.bucket, manifest, slice);
    if (!absl::IsDataLoss(read))
      return absl::IsNotFound(read) ? absl::OkStatus() : read;
  }
  return options_.bucket.Remove({SliceObject(manifest.directory, slice, 0)});
}

absl::Status Mender::Recompute(VersionPart part, std::set<size_t> slices) {
  ASSIGN_OR_RETURN(SlicedRound round, options_.inputs(part));
  ASSIGN_OR_RETURN(const auto missing, MissingSlices(part));
  for (const auto& [file, lost] : missing)
    slices.insert(lost.begin(), lost.end());
  std::map<VersionPart, absl::StatusOr<SliceManifest>> files;
  for (const VersionPart& file : FilesOfVersion(options_.versions, part)) {
    const auto& manifest = files[file] = options_.manifests.Recover(file);
    if (manifest.ok()) continue;
    if (!IsLoss(manifest.status())) return manifest.status();
    // Only all slices together can be compared with the journal.
    for (size_t i = 0; i < round.theta.slices.size(); ++i) slices.insert(i);
  }
  for (const auto& [file, manifest] : files) {
    if (!manifest.ok()) continue;
    for (const size_t slice : slices)
      RETURN_IF_ERROR(RemoveIfDamaged(*manifest, slice));
  }
  const absl::StatusOr<SlicedVersion> made =
      options_.work.Recompute(std::move(round), slices);
  // Without a manifest, a damaged slice shows only by being in the way.
  for (const auto& [file, manifest] : files) {
    for (const size_t slice : slices) {
      if (manifest.ok() || !NamesSlice(made.status(), file.Directory(), slice))
        continue;
      RETURN_IF_ERROR(
          options_.bucket.Remove({SliceObject(file.Directory(), slice, 0)}));
      return absl::UnavailableError(made.status().message());
    }
  }
  RETURN_IF_ERROR(made.status());
  for (const auto& [file, known] : files) {
    SliceManifest manifest = known.value_or(made->files[file.kind]);
    for (const size_t slice : slices)
      manifest.slices[slice] = made->files[file.kind].slices[slice];
    if (manifest.Ref() != RetainedFile(options_.versions, file)) {
      return absl::DataLossError(manifest.directory +
                                 " was computed again with another result");
    }
    if (!known.ok())
      RETURN_IF_ERROR(
          options_.bucket.Overwrite(file.ManifestKey(), manifest.Encode()));
  }
  DILOCO_LOG(WARNING) << "computed missing or damaged slices again fragment="
                      << part.fragment << " version=" << part.version
                      << " slices=" << slices.size();
  return absl::OkStatus();
}

absl::Status Mender::CheckSlice(const VersionPart& part, size_t slice) {
  ASSIGN_OR_RETURN(const SliceManifest manifest,
                   options_.manifests.Recover(part));
  return ReadBack(options_.bucket, manifest, slice);
}

absl::Status Mender::MendSlice(const VersionPart& part, size_t slice) {
  return MendIfLost(part, slice, CheckSlice(part, slice));
}

absl::Status Mender::MendIfLost(const VersionPart& part, size_t slice,
                                absl::Status found) {
  if (!IsLoss(found) || !RetainedFile(options_.versions, part).has_value())
    return found;
  if (IsNewest(options_.versions, part)) {
    absl::Status again = Recompute(part, {slice});
    if (!IsLoss(again)) return again;
    found = absl::DataLossError(absl::StrCat(
        found.message(), ", and cannot be computed again: ", again.message()));
  } else if (!reported_.contains(part)) {
    RETURN_IF_ERROR(Survey(part.fragment));
  }
  if (RetainedFile(options_.versions, part).has_value() &&
      reported_.insert(part).second) {
    options_.on_loss(part);
    DILOCO_LOG(ERROR)
        << "the store has lost a slice of a retained version fragment="
        << part.fragment << " version=" << part.version << " error=\""
        << found.message() << "\"";
  }
  // Readers take a snapshot instead.
  if (part.kind == VersionPart::kChange) Drop(part.fragment, {part});
  return found;
}

absl::Status Mender::MendManifest(const VersionPart& part) {
  absl::Status found = options_.manifests.ReadFromStore(part).status();
  if (!IsLoss(found)) return found;
  if (!RetainedFile(options_.versions, part).has_value() ||
      reported_.contains(part))
    return absl::OkStatus();
  // A manifest promises that its file is whole.
  const auto missing = MissingSlices(part);
  if (absl::IsNotFound(missing.status())) return MendSlice(part, 0);
  RETURN_IF_ERROR(missing.status());
  if (missing->contains(part))
    RETURN_IF_ERROR(MendSlice(part, *missing->at(part).begin()));
  const absl::StatusOr<SliceManifest> manifest =
      options_.manifests.Recover(part);
  if (IsLoss(manifest.status())) return MendSlice(part, 0);
  RETURN_IF_ERROR(manifest.status());
  ASSIGN_OR_RETURN(const VersionPart named,
                   options_.manifests.NameInStore(part));
  RETURN_IF_ERROR(
      options_.bucket.Overwrite(named.ManifestKey(), manifest->Encode()));
  DILOCO_LOG(WARNING) << "wrote a missing or damaged manifest again key="
                      << named.ManifestKey();
  return absl::OkStatus();
}

absl::Status Mender::CheckNextVersion(uint32_t fragment) {
  const std::vector<VersionPart> parts =
      RetainedParts(options_.versions, fragment);
  Tour& tour = tours_[fragment];
  // A tour has a fixed end, since the run may gain versions as fast as they are
  // checked.
  if (tour.next >= tour.end) tour = {0, parts.back().version};
  const auto next = std::lower_bound(parts.begin(), parts.end(),
                                     VersionPart{fragment, tour.next});
  tour.next = next->version + 1;
  absl::Status status;
  for (const VersionPart& file : FilesOfVersion(options_.versions, *next))
    status.Update(MendManifest(file));
  // Nobody reads an old version, so nothing else would miss one of its slices.
  if (next->version + kRecentVersions >= parts.back().version) return status;
  ASSIGN_OR_RETURN(const auto missing, MissingSlices(*next));
  for (const auto& [file, slices] : missing) {
    if (!reported_.contains(file))
      status.Update(MendSlice(file, *slices.begin()));
  }
  return status;
}

absl::Status Mender::CheckNewestVersion(uint32_t fragment) {
  const VersionPart newest = RetainedParts(options_.versions, fragment).back();
  ASSIGN_OR_RETURN(const auto missing, MissingSlices(newest));
  for (const auto& [file, slices] : missing) {
    if (!reported_.contains(file))
      RETURN_IF_ERROR(MendSlice(file, *slices.begin()));
  }
  for (const VersionPart& file : FilesOfVersion(options_.versions, newest))
    RETURN_IF_ERROR(MendManifest(file));
  return absl::OkStatus();
}

void Mender::Resolve(const std::shared_ptr<Suspicion>& suspicion) {
  const absl::Status found = CheckSlice(suspicion->part, suspicion->slice);
  // A refusal lasts until somebody changes the store's policy. The reader tries
  // again, and so comes to report why its downloads fail.
  absl::Status verdict =
      absl::IsPermissionDenied(found)
          ? absl::OkStatus()
          : MendIfLost(suspicion->part, suspicion->slice, found);
  MutexLock lock(&mu_);
  suspicions_.pop_front();
  if (verdict.ok() || IsLoss(verdict)) {
    suspicion->verdict = std::move(verdict);
    changed_.SignalAll();
    return;
  }
  // The store fails, which the leader reports already.
  suspicions_.push_back(suspicion);
  if (!stopping_) changed_.WaitFor(&mu_, kMendAgain);
}

void Mender::Loop() {
  const Clock& clock = *options_.clock;
  Instant look_at = clock.Now() + kLookEvery;
  for (uint32_t looks = 0; !stopping_;) {
    std::shared_ptr<Suspicion> suspicion;
    std::set<std::string> discarded;
    std::set<uint32_t> patrols, unsurveyed;
    {
      MutexLock lock(&mu_);
      while (suspicions_.empty() && discarded_.empty() && patrols_.empty() &&
             !stopping_ && clock.Now() < look_at)
        changed_.WaitFor(&mu_, look_at - clock.Now());
      if (stopping_) return;
      if (!suspicions_.empty()) suspicion = suspicions_.front();
      discarded.swap(discarded_);
      patrols.swap(patrols_);
      unsurveyed = unsurveyed_;
    }
    for (const std::string& key : discarded) RemoveUnpublished(key);
    if (suspicion != nullptr) Resolve(suspicion);
    // What fails here is logged if it is a loss, and is tried on the next tour.
    if (clock.Now() >= look_at) {
      const uint32_t fragment = looks++ % options_.manifests.fragments();
      CheckNewestVersion(fragment).IgnoreError();
      patrols.insert(fragment);
      look_at = clock.Now() + kLookEvery;
    }
    for (const uint32_t fragment : patrols) {
      if (stopping_) return;
      (unsurveyed.contains(fragment) ? Survey(fragment)
                                     : CheckNextVersion(fragment))
          .IgnoreError();
    }
  }
}

}  // namespace diloco
