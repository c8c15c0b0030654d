#include "coordinator/remote/manifest.h"

#include <algorithm>
#include <optional>

#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "common/base/status_macros.h"
#include "common/base/threads.h"
#include "common/wire/value_fields.h"
#include "coordinator/remote/sealed.h"
#include "diloco/v1/store.pb.h"

namespace diloco {

DILOCO_FIELDS(PartHeader, codec, fragment, (first_element, APART), elements);
DILOCO_FIELDS(SliceManifest::Entry, digest, bytes, attempt);
DILOCO_FIELDS(SliceManifest, directory, (header, FLAT), slices);

bool NamesSlice(const absl::Status& status, const std::string& directory,
                size_t index) {
  return absl::StrContains(status.message(), SliceObject(directory, index, 0));
}

std::vector<Digest> SliceManifest::Digests() const {
  std::vector<Digest> digests;
  digests.reserve(slices.size());
  for (const Entry& slice : slices) digests.push_back(slice.digest);
  return digests;
}

FileRef SliceManifest::Ref() const {
  FileRef ref = {DigestOfBlocks(Digests())};
  for (const Entry& slice : slices) ref.bytes += slice.bytes;
  return ref;
}

SliceLink SliceManifest::Link(Bucket& bucket, size_t index) const {
  const Entry& slice = slices[index];
  return {bucket.ReadUrl(SliceObject(directory, index, slice.attempt)),
          slice.bytes, slice.digest};
}

LocatedFile SliceManifest::Locate(Bucket& bucket, size_t first) const {
  LocatedFile located = {header, Digests(), {}};
  for (size_t i = first; i < std::min(slices.size(), first + kUrlBatch); ++i)
    located.urls.push_back(Link(bucket, i).url);
  return located;
}

std::string SliceManifest::Encode() const {
  v1::StoredManifest stored;
  ToWire(*this, &stored);
  return Seal(stored);
}

absl::StatusOr<SliceManifest> SliceManifest::Decode(absl::string_view bytes,
                                                    absl::string_view name) {
  ASSIGN_OR_RETURN(const auto stored, Unseal<v1::StoredManifest>(bytes, name));
  SliceManifest manifest;
  RETURN_IF_ERROR(FromWire(stored, &manifest));
  if (manifest.header.elements < 1 ||
      manifest.header.elements > kMaxPartElements ||
      manifest.slices.size() != SliceCount(manifest.header.elements)) {
    return absl::DataLossError(
        absl::StrCat(name, " lists the wrong number of slices"));
  }
  return manifest;
}

absl::StatusOr<SliceManifest> LoadManifest(FileSystem* fs,
                                           const std::string& path) {
  ASSIGN_OR_RETURN(const std::string bytes, ReadFile(fs, path));
  return SliceManifest::Decode(bytes, path);
}

absl::StatusOr<SliceManifest> ReadUpdateManifest(Bucket& bucket,
                                                 const std::string& name) {
  const std::string key = name + kManifestSuffix;
  ASSIGN_OR_RETURN(const std::string bytes, bucket.Read(key));
  return SliceManifest::Decode(bytes, bucket.name() + "/" + key);
}

absl::Status SaveManifest(Bucket& bucket, FileSystem* fs,
                          const std::string& dir, const VersionPart& part,
                          const SliceManifest& manifest) {
  const std::string bytes = manifest.Encode();
  RETURN_IF_ERROR(bucket.CreateOrCompare(part.ManifestKey(), bytes));
  WriteLocalManifest(fs, dir, part, bytes).IgnoreError();
  return absl::OkStatus();
}

absl::Status WriteLocalManifest(FileSystem* fs, const std::string& dir,
                                const VersionPart& part,
                                const std::string& bytes) {
  const std::string path = JoinPath(dir, part.LocalName());
  RETURN_IF_ERROR(fs->CreateDirs(DirName(path)));
  return WriteFileAtomic(fs, path, bytes);
}

absl::Status DownloadSliced(Bucket& bucket, const SliceManifest& manifest,
                            FileSystem* fs, const std::string& path) {
  return SliceReceiver(fs, path, manifest.Ref().digest)
      .Receive({&bucket.client()},
               [&](uint32_t first) { return manifest.Locate(bucket, first); })
      .status();
}

}  // namespace diloco
