#include "coordinator/offline/replay.h"

#include <algorithm>
#include <memory>
#include <optional>
#include <utility>
#include <vector>

#include "absl/strings/str_cat.h"
#include "common/base/status_macros.h"
#include "common/tensor/part_file.h"
#include "coordinator/store/state_dir.h"

namespace diloco {
namespace {

absl::Status Gone(const RunArchive& archive, uint32_t fragment,
                  uint64_t version, const char* what) {
  return absl::NotFoundError(absl::StrCat("the ", what, " of version ", version,
                                          " of fragment ", fragment,
                                          " is not in ", archive.dir()));
}

absl::StatusOr<std::string> PathOf(const RunArchive& archive, uint32_t fragment,
                                   uint64_t version, const char* suffix,
                                   const char* what) {
  const auto found = archive.versions().Find(fragment, version, suffix);
  if (!found.has_value()) return Gone(archive, fragment, version, what);
  return found->path;
}

absl::StatusOr<PartReader> OpenPart(FileSystem* fs, const std::string& path,
                                    const FileRef& expected) {
  ASSIGN_OR_RETURN(std::unique_ptr<ReadableFile> file, fs->OpenForRead(path));
  ASSIGN_OR_RETURN(const Digest digest, BlockDigestOfFile(*file));
  if (digest != expected.digest) {
    return absl::DataLossError(
        absl::StrCat(path, " has digest ", digest.Short(),
                     ", but the journal records ", expected.digest.Short()));
  }
  return PartReader::Open(std::move(file), path);
}

absl::StatusOr<std::vector<float>> ReadSnapshotFile(FileSystem* fs,
                                                    const std::string& path,
                                                    const FileRef& expected,
                                                    uint32_t fragment) {
  ASSIGN_OR_RETURN(const PartReader reader, OpenPart(fs, path, expected));
  const PartHeader& header = reader.header();
  if (header.codec != Codec::kFp32 || header.fragment != fragment) {
    return absl::InvalidArgumentError(
        absl::StrCat(path, " is no snapshot of fragment ", fragment));
  }
  std::vector<float> values(static_cast<size_t>(header.elements));
  for (int64_t i = 0; i < reader.frames(); ++i) {
    RETURN_IF_ERROR(reader.ReadFrame(
        i, absl::MakeSpan(values).subspan(i * kFrameElements, kFrameElements)));
  }
  return values;
}

absl::StatusOr<PartReader> OpenBlob(const RunArchive& archive,
                                    uint32_t fragment, uint64_t version) {
  const FileRef blob = archive.FilesOf(fragment, version).blob;
  ASSIGN_OR_RETURN(const std::string path, PathOf(archive, fragment, version,
                                                  kBlobSuffix, "model change"));
  return OpenPart(archive.fs(), path, blob);
}

}  // namespace

absl::StatusOr<FragmentValues> LoadImage(const RunArchive& archive,
                                         uint32_t fragment, uint64_t version) {
  const VersionEntry files = archive.FilesOf(fragment, version);
  ASSIGN_OR_RETURN(
      const std::string theta,
      PathOf(archive, fragment, version, kThetaSuffix, "model snapshot"));
  ASSIGN_OR_RETURN(const std::string momentum,
                   PathOf(archive, fragment, version, kMomentumSuffix,
                          "outer state snapshot"));
  FragmentValues values;
  values.version = version;
  ASSIGN_OR_RETURN(values.theta, ReadSnapshotFile(archive.fs(), theta,
                                                  files.theta_image, fragment));
  ASSIGN_OR_RETURN(
      values.outer_state,
      ReadSnapshotFile(archive.fs(), momentum, files.momentum_image, fragment));
  const Digest digest = DigestOfValues(values.theta);
  if (digest != archive.DigestOf(fragment, version)) {
    return absl::DataLossError(
        absl::StrCat(theta, " has the model digest ", digest.Short(),
                     ", which is not what was published as version ", version));
  }
  return values;
}

absl::StatusOr<Replayer> ReplayerTo(RunArchive& archive, uint32_t fragment,
                                    uint64_t version) {
  ASSIGN_OR_RETURN(const PartReader blob, OpenBlob(archive, fragment, version));
  return Replayer(archive.versions(), archive.spools(), fragment,
                  archive.created().fragments[fragment].tensors,
                  blob.header().codec);
}

absl::Status Advance(RunArchive& archive, uint32_t fragment,
                     FragmentValues* values) {
  ASSIGN_OR_RETURN(const Replayer replayer,
                   ReplayerTo(archive, fragment, values->version + 1));
  return replayer.Advance(*values);
}

absl::Status AddChange(const PartReader& blob, uint64_t version,
                       absl::Span<float> theta) {
  if (blob.header().elements != std::ssize(theta)) {
    return absl::InvalidArgumentError(absl::StrCat(
        "the model change of version ", version, " has ",
        blob.header().elements, " elements, but the model has ", theta.size()));
  }
  std::vector<float> change(static_cast<size_t>(kFrameElements));
  for (int64_t i = 0; i < blob.frames(); ++i) {
    const absl::Span<float> frame = absl::MakeSpan(change).first(
        static_cast<size_t>(blob.FrameElements(i)));
    RETURN_IF_ERROR(blob.ReadFrame(i, frame));
    ApplyChange(frame, theta.subspan(static_cast<size_t>(i * kFrameElements),
                                     frame.size()));
  }
  return absl::OkStatus();
}

absl::Status ApplyBlob(const RunArchive& archive, uint32_t fragment,
                       FragmentValues* values) {
  const uint64_t version = values->version + 1;
  ASSIGN_OR_RETURN(const PartReader blob, OpenBlob(archive, fragment, version));
  RETURN_IF_ERROR(AddChange(blob, version, absl::MakeSpan(values->theta)));
  values->version = version;
  const Digest digest = DigestOfValues(values->theta);
  const std::optional<Digest> published = archive.DigestOf(fragment, version);
  if (digest == published) return absl::OkStatus();
  return absl::DataLossError(absl::StrCat(
      "the model change of version ", version, " leads to the model digest ",
      digest.Short(), ", but the journal records ", published->Short()));
}

absl::StatusOr<FragmentValues> ValuesAt(RunArchive& archive, uint32_t fragment,
                                        uint64_t version) {
  if (version > archive.state().fragments[fragment].version) {
    return absl::NotFoundError(
        absl::StrCat("there is no version ", version, ": the newest is ",
                     archive.state().fragments[fragment].version));
  }
  absl::Status last;
  const std::vector<uint64_t> images = archive.versions().Snapshots(fragment);
  for (auto image = std::ranges::upper_bound(images, version);
       image != images.begin();) {
    absl::StatusOr<FragmentValues> values =
        LoadImage(archive, fragment, *--image);
    if (!values.ok()) {
      last = values.status();
      continue;
    }
    while (values.ok() && values->version < version) {
      const absl::Status status = Advance(archive, fragment, &*values);
      if (!status.ok()) values = status;
    }
    // An older snapshot would need the same steps.
    if (!absl::IsNotFound(values.status())) return values;
    break;
  }
  if (!last.ok()) return last;
  return absl::NotFoundError(absl::StrCat(
      "version ", version, " of fragment ", fragment,
      " can no longer be rebuilt, because its files were deleted"));
}

}  // namespace diloco
