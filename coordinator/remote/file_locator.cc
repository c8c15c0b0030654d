#include "coordinator/remote/file_locator.h"

#include "absl/strings/str_cat.h"
#include "common/base/status_macros.h"
#include "coordinator/remote/retention.h"

namespace diloco {
namespace {

// Most checks end within this time, which saves the reader another call.
constexpr absl::Duration kWaitForCheck = absl::Seconds(1);

}  // namespace

std::optional<VersionPart> FileLocator::NewestPartWith(
    const Digest& digest) const {
  return versions_.ReadIndex(
      [&digest](const VersionIndex& index) -> std::optional<VersionPart> {
        for (auto it = index.versions.rbegin(); it != index.versions.rend();
             ++it) {
          const auto& [key, entry] = *it;
          for (const auto kind : {VersionPart::kTheta, VersionPart::kChange,
                                  VersionPart::kState}) {
            const FileRef& file = FileOfKind(entry, kind);
            if (file.bytes > 0 && file.digest == digest)
              return VersionPart{key.first, key.second, entry.round.value_or(0),
                                 kind};
          }
        }
        return std::nullopt;
      });
}

absl::Status FileLocator::CheckIfRepeated(const std::string& reader,
                                          const VersionPart& part,
                                          uint32_t first, bool lacks_manifest) {
  std::shared_ptr<const Mender::Suspicion> suspicion;
  absl::Duration patience;
  {
    MutexLock lock(&mu_);
    Reading& reading = readings_[part][reader];
    if (reading.suspicion == nullptr &&
        (first < reading.next || lacks_manifest)) {
      reading.suspicion = mender_.Suspect(part, first);
      patience = kWaitForCheck;
    }
    reading.next = first + kUrlBatch;
    suspicion = reading.suspicion;
  }
  if (suspicion == nullptr) return absl::OkStatus();
  const std::optional<absl::Status> verdict =
      mender_.Verdict(*suspicion, patience);
  if (!verdict.has_value()) {
    return absl::UnavailableError(
        absl::StrCat("the coordinator is checking slice ", first,
                     " of version ", part.version));
  }
  {
    MutexLock lock(&mu_);
    readings_[part][reader].suspicion = nullptr;
  }
  if (verdict->ok()) return absl::OkStatus();
  // Resolving again helps unless it would lead to the same file.
  const bool replaced =
      !RetainedFile(versions_, part).has_value() || !IsNewest(versions_, part);
  return {replaced ? absl::StatusCode::kNotFound : absl::StatusCode::kDataLoss,
          verdict->message()};
}

absl::StatusOr<LocatedFile> FileLocator::Locate(const std::string& reader,
                                                const Digest& digest,
                                                uint32_t first) {
  const std::optional<VersionPart> part = NewestPartWith(digest);
  if (!part.has_value()) {
    return absl::NotFoundError(
        absl::StrCat("no file has the digest ", digest.Short(),
                     ": it is no longer kept; resolve again"));
  }
  if (reader.empty()) holds_.HeardOfExport(digest);
  absl::StatusOr<SliceManifest> manifest = manifests_.Load(*part);
  if (first < manifests_.slices(part->fragment))
    RETURN_IF_ERROR(
        CheckIfRepeated(reader, *part, first, IsLoss(manifest.status())));
  if (IsLoss(manifest.status())) manifest = manifests_.Load(*part);
  // A worker would take PERMISSION_DENIED for the end of its session.
  if (!manifest.ok())
    return absl::UnavailableError(manifest.status().message());
  return manifest->Locate(bucket_, first);
}

void FileLocator::ForgetDropped() {
  MutexLock lock(&mu_);
  std::erase_if(readings_, [this](const auto& reading) {
    return !RetainedFile(versions_, reading.first).has_value();
  });
}

}  // namespace diloco
