#include "coordinator/remote/manifest_cache.h"

#include <algorithm>
#include <optional>
#include <set>

#include "absl/strings/str_cat.h"
#include "common/base/concurrently.h"
#include "common/base/status_macros.h"
#include "coordinator/remote/retention.h"
#include "coordinator/store/journal_summary.h"
#include "coordinator/store/state_dir.h"

namespace diloco {
namespace {

constexpr uint64_t kVersionsInMemory = 4;

absl::Status RemoveManifestsExcept(FileSystem* fs, const std::string& dir,
                                   const std::set<std::string>& names) {
  absl::Status status;
  for (const char* part : {kImageDir, kBlobDir}) {
    for (const std::string& file :
         fs->List(JoinPath(dir, part)).value_or(std::vector<std::string>())) {
      const std::string name = JoinPath(part, file);
      if (!names.contains(name)) status.Update(fs->Remove(JoinPath(dir, name)));
    }
  }
  return status;
}

}  // namespace

absl::StatusOr<VersionPart> ManifestCache::NameInStore(VersionPart part) {
  if (part.version > 0) return part;
  {
    MutexLock lock(&mu_);
    if (const auto known = first_round_.find(part.fragment);
        known != first_round_.end()) {
      part.round = known->second;
      return part;
    }
  }
  for (const char* prefix : {kManifestObjects, kVersionObjects}) {
    ASSIGN_OR_RETURN(const Bucket::Page keys,
                     bucket_.List(VersionPrefix(prefix, part.fragment, 0)));
    if (keys.empty()) continue;
    for (const std::string& key : keys)
      part.round =
          std::max(part.round, VersionPart::Parse(key).value_or(part).round);
    MutexLock lock(&mu_);
    first_round_[part.fragment] = part.round;
    return part;
  }
  return absl::NotFoundError(absl::StrCat(
      bucket_.name(), " has no version 0 of fragment ", part.fragment));
}

absl::StatusOr<SliceManifest> ManifestCache::Checked(
    const VersionPart& named, absl::StatusOr<SliceManifest> manifest) const {
  const std::optional<FileRef> file = RetainedFile(versions_, named);
  if (!file.has_value())
    return absl::NotFoundError(named.Directory() + " is no longer kept");
  if (!manifest.ok() ||
      (manifest->directory == named.Directory() && manifest->Ref() == *file))
    return manifest;
  return absl::DataLossError(
      absl::StrCat(bucket_.name(), "/", named.Directory(), " has digest ",
                   manifest->Ref().digest.Short(), ", but the journal records ",
                   file->digest.Short()));
}

void ManifestCache::Remember(const VersionPart& named,
                             const SliceManifest& manifest) {
  MutexLock lock(&mu_);
  recent_[named] = manifest;
  const uint64_t newest =
      std::prev(recent_.lower_bound({named.fragment + 1}))->first.version;
  if (newest < kVersionsInMemory) return;
  recent_.erase(
      recent_.lower_bound({named.fragment}),
      recent_.lower_bound({named.fragment, newest + 1 - kVersionsInMemory}));
}

absl::Status ManifestCache::Save(const SliceManifest& manifest) {
  const std::optional<VersionPart> named =
      VersionPart::Parse(manifest.directory);
  if (!named.has_value())
    return absl::InternalError(manifest.directory + " is no file of a version");
  const absl::Status saved = SaveManifest(bucket_, fs_, dir_, *named, manifest);
  // No record names what is in the way, so it is damaged or left over.
  RETURN_IF_ERROR(
      absl::IsDataLoss(saved)
          ? bucket_.Overwrite(named->ManifestKey(), manifest.Encode())
          : saved);
  Remember(*named, manifest);
  return absl::OkStatus();
}

absl::StatusOr<SliceManifest> ManifestCache::ReadFromStore(
    const VersionPart& part) {
  ASSIGN_OR_RETURN(const VersionPart named, NameInStore(part));
  ASSIGN_OR_RETURN(const std::string bytes, bucket_.Read(named.ManifestKey()));
  return Checked(named, SliceManifest::Decode(
                            bytes, bucket_.name() + "/" + named.ManifestKey()));
}

absl::StatusOr<SliceManifest> ManifestCache::Load(const VersionPart& part) {
  ASSIGN_OR_RETURN(const VersionPart named, NameInStore(part));
  {
    MutexLock lock(&mu_);
    if (const auto known = recent_.find(named); known != recent_.end())
      return Checked(named, known->second);
  }
  absl::StatusOr<SliceManifest> manifest =
      Checked(named, LoadManifest(fs_, JoinPath(dir_, named.LocalName())));
  if (!manifest.ok()) {
    ASSIGN_OR_RETURN(manifest, ReadFromStore(named));
    WriteLocalManifest(fs_, dir_, named, manifest->Encode()).IgnoreError();
  }
  Remember(named, *manifest);
  return manifest;
}

absl::StatusOr<SliceManifest> ManifestCache::Derive(const VersionPart& named) {
  SliceManifest manifest = {
      named.Directory(),
      {Codec::kFp32, named.fragment, 0, elements_[named.fragment]},
      std::vector<SliceManifest::Entry>(slices(named.fragment))};
  RETURN_IF_ERROR(Concurrently(
      threads_, manifest.slices.size(), kParallelObjects,
      [&](size_t i) -> absl::Status {
        ASSIGN_OR_RETURN(const std::string slice,
                         bucket_.Read(SliceObject(manifest.directory, i, 0)));
        manifest.slices[i] = {BlockDigest(slice), slice.size()};
        // A damaged header shows in the digest.
        if (const auto prefix = ParsePartPrefix(slice); i == 0 && prefix.ok())
          manifest.header.codec = prefix->header.codec;
        return absl::OkStatus();
      }));
  return manifest;
}

absl::StatusOr<SliceManifest> ManifestCache::Recover(const VersionPart& part) {
  absl::StatusOr<SliceManifest> loaded = Load(part);
  if (!IsLoss(loaded.status()) || !RetainedFile(versions_, part).has_value())
    return loaded;
  ASSIGN_OR_RETURN(const VersionPart named, NameInStore(part));
  ASSIGN_OR_RETURN(SliceManifest manifest, Checked(named, Derive(named)));
  const std::string bytes = manifest.Encode();
  // The mender writes it to the store if this fails.
  bucket_.Overwrite(named.ManifestKey(), bytes).IgnoreError();
  WriteLocalManifest(fs_, dir_, named, bytes).IgnoreError();
  Remember(named, manifest);
  return manifest;
}

void ManifestCache::RemoveFile(const VersionPart& part) {
  fs_->Remove(JoinPath(dir_, part.LocalName())).IgnoreError();
}

void ManifestCache::RemoveStaleFiles() {
  std::set<std::string> names;
  for (uint32_t f = 0; f < fragments(); ++f) {
    for (const VersionPart& part : RetainedParts(versions_, f))
      names.insert(part.LocalName());
  }
  RemoveManifestsExcept(fs_, dir_, names).IgnoreError();
}

absl::Status CopyRetainedManifests(Bucket& bucket, Threads* threads,
                                   FileSystem* fs, const std::string& dir) {
  ASSIGN_OR_RETURN(const JournalSummary journal,
                   SummariseWholeJournal(fs, dir));
  VersionStore versions;
  for (const Fact& fact : journal.facts) versions.Learn(fact);
  ASSIGN_OR_RETURN(const Bucket::Page keys, bucket.List(kManifestObjects));
  std::map<std::string, VersionPart> by_name;
  for (const std::string& key : keys) {
    const std::optional<VersionPart> part = VersionPart::Parse(key);
    if (!part.has_value() || !RetainedFile(versions, *part).has_value())
      continue;
    VersionPart& highest = by_name[part->LocalName()];
    highest = std::max(highest, *part);
  }
  std::vector<VersionPart> parts;
  parts.reserve(by_name.size());
  for (const auto& [name, part] : by_name) parts.push_back(part);
  RETURN_IF_ERROR(RemoveManifestsExcept(fs, dir, {}));
  return Concurrently(threads, parts.size(), kParallelObjects, [&](size_t i) {
    const absl::StatusOr<std::string> bytes =
        bucket.Read(parts[i].ManifestKey());
    // Retention may have deleted it since the listing.
    if (absl::IsNotFound(bytes.status())) return absl::OkStatus();
    RETURN_IF_ERROR(bytes.status());
    return WriteLocalManifest(fs, dir, parts[i], *bytes);
  });
}

}  // namespace diloco
