#include "coordinator/offline/in_store/store_archive.h"

#include <algorithm>
#include <optional>
#include <string>

#include "absl/strings/str_cat.h"
#include "common/base/concurrently.h"
#include "common/base/status_macros.h"
#include "common/base/threads.h"
#include "common/io/digest.h"
#include "coordinator/remote/retention.h"
#include "coordinator/remote/sliced_snapshot.h"

namespace diloco {

absl::Status CheckSlices(Bucket& bucket, const SliceManifest& manifest) {
  return Concurrently(
      Threads::Real(), manifest.slices.size(), kParallelObjects, [&](size_t i) {
        return FetchSlice(bucket.client(), manifest.Link(bucket, i), nullptr)
            .status();
      });
}

absl::StatusOr<StoreArchive> StoreArchive::Read(const RunArchive& archive,
                                                Bucket& bucket) {
  StoreArchive stored(archive, bucket);
  // Of several attempts to create version 0, the last one counts.
  const auto add = [&stored](const VersionPart& part) {
    VersionPart& known =
        stored.parts_.emplace(Key(part.fragment, part.version, part.kind), part)
            .first->second;
    known.round = std::max(known.round, part.round);
  };
  ASSIGN_OR_RETURN(const Bucket::Page keys, bucket.List(kManifestObjects));
  for (const std::string& key : keys) {
    const std::optional<VersionPart> part = VersionPart::Parse(key);
    if (part.has_value() && RetainedFile(archive.versions(), *part).has_value())
      add(*part);
  }
  for (uint32_t f = 0; f < archive.state().fragments.size(); ++f) {
    const uint64_t newest = archive.state().fragments[f].version;
    for (const auto kind : {VersionPart::kTheta, VersionPart::kState})
      add({f, newest, archive.FilesOf(f, newest).round.value_or(1), kind});
  }
  return stored;
}

std::vector<VersionPart> StoreArchive::Parts() const {
  std::vector<VersionPart> parts;
  parts.reserve(parts_.size());
  for (const auto& [key, part] : parts_) parts.push_back(part);
  return parts;
}

Restorable StoreArchive::Snapshots() const {
  Restorable versions(archive_->state().fragments.size());
  for (const auto& [key, part] : parts_) {
    if (part.kind == VersionPart::kState &&
        parts_.contains({part.fragment, part.version, VersionPart::kTheta}))
      versions[part.fragment].insert(part.version);
  }
  return versions;
}

absl::StatusOr<std::map<VersionIndex::Key, bool>>
StoreArchive::SnapshotsWithoutManifest() const {
  std::map<VersionIndex::Key, bool> snapshots;
  const VersionStore& versions = archive_->versions();
  for (const uint32_t fragment : versions.ReadIndex(
           [](const VersionIndex& index) { return index.exact; })) {
    for (const VersionPart& part : RetainedParts(versions, fragment)) {
      if (part.kind == VersionPart::kChange ||
          parts_.contains({fragment, part.version, part.kind}))
        continue;
      ASSIGN_OR_RETURN(const Bucket::Page keys,
                       bucket_->List(VersionPrefix(kVersionObjects, fragment,
                                                   part.version)));
      bool& has_slices = snapshots[{fragment, part.version}];
      for (const std::string& key : keys) {
        const std::optional<VersionPart> found = VersionPart::Parse(key);
        has_slices |= found.has_value() && found->kind != VersionPart::kChange;
      }
    }
  }
  return snapshots;
}

bool StoreArchive::IsOfNewestSnapshot(const VersionPart& part) const {
  return part.kind != VersionPart::kChange &&
         part.version == archive_->state().fragments[part.fragment].version;
}

bool StoreArchive::IsGone(const VersionPart& part) const {
  return absl::IsNotFound(bucket_->Read(part.ManifestKey()).status());
}

absl::StatusOr<VersionPart> StoreArchive::Find(uint32_t fragment,
                                               uint64_t version,
                                               VersionPart::Kind kind) const {
  const auto found = parts_.find({fragment, version, kind});
  if (found != parts_.end()) return found->second;
  return absl::NotFoundError(absl::StrCat("the store has no version ", version,
                                          " of fragment ", fragment));
}

absl::StatusOr<SliceManifest> StoreArchive::Manifest(
    const VersionPart& part) const {
  const std::string name = bucket_->name() + "/" + part.ManifestKey();
  ASSIGN_OR_RETURN(const std::string bytes, bucket_->Read(part.ManifestKey()));
  ASSIGN_OR_RETURN(SliceManifest manifest, SliceManifest::Decode(bytes, name));
  const std::optional<FileRef> file = RetainedFile(archive_->versions(), part);
  if (manifest.directory == part.Directory() && file.has_value() &&
      manifest.Ref().digest == file->digest)
    return manifest;
  return absl::DataLossError(name +
                             " is not the manifest that the journal records");
}

absl::Status StoreArchive::CheckModelDigest(const VersionPart& part,
                                            const Digest& found) const {
  if (found == archive_->DigestOf(part.fragment, part.version))
    return absl::OkStatus();
  return absl::DataLossError(absl::StrCat(
      "the snapshot has the model digest ", found.Short(),
      ", which is not what was published as version ", part.version));
}

absl::Status StoreArchive::Check(const VersionPart& part) const {
  ASSIGN_OR_RETURN(const SliceManifest manifest, Manifest(part));
  if (part.kind != VersionPart::kTheta) return CheckSlices(*bucket_, manifest);
  ASSIGN_OR_RETURN(const Digest digest,
                   DigestOfSlicedTheta(*bucket_, manifest));
  return CheckModelDigest(part, digest);
}

absl::Status StoreArchive::CheckSnapshot(uint32_t fragment,
                                         uint64_t version) const {
  for (const auto kind : {VersionPart::kTheta, VersionPart::kState}) {
    ASSIGN_OR_RETURN(const VersionPart part, Find(fragment, version, kind));
    RETURN_IF_ERROR(Check(part));
  }
  return absl::OkStatus();
}

absl::StatusOr<FragmentValues> StoreArchive::Values(uint32_t fragment,
                                                    uint64_t version) const {
  ASSIGN_OR_RETURN(const VersionPart theta_part,
                   Find(fragment, version, VersionPart::kTheta));
  ASSIGN_OR_RETURN(const VersionPart state_part,
                   Find(fragment, version, VersionPart::kState));
  ASSIGN_OR_RETURN(const SliceManifest theta, Manifest(theta_part));
  ASSIGN_OR_RETURN(const SliceManifest state, Manifest(state_part));
  FragmentValues values;
  values.version = version;
  ASSIGN_OR_RETURN(values.theta, ReadSlicedTheta(*bucket_, theta));
  RETURN_IF_ERROR(CheckModelDigest(theta_part, DigestOfValues(values.theta)));
  ASSIGN_OR_RETURN(values.outer_state, ReadSlicedState(*bucket_, state));
  return values;
}

}  // namespace diloco
