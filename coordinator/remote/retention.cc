#include "coordinator/remote/retention.h"

#include <algorithm>

#include "absl/strings/str_format.h"
#include "common/base/status_macros.h"

namespace diloco {

const FileRef& FileOfKind(const VersionEntry& entry, VersionPart::Kind kind) {
  return kind == VersionPart::kTheta   ? entry.theta_image
         : kind == VersionPart::kState ? entry.momentum_image
                                       : entry.blob;
}

std::optional<FileRef> RetainedFile(const VersionStore& versions,
                                    const VersionPart& part) {
  const VersionEntry entry = versions.Version(part.fragment, part.version);
  const FileRef& file = FileOfKind(entry, part.kind);
  if (file.bytes == 0 || entry.round.value_or(part.round) != part.round)
    return std::nullopt;
  return file;
}

std::vector<VersionPart> RetainedParts(const VersionStore& versions,
                                       uint32_t fragment) {
  return versions.ReadIndex([fragment](const VersionIndex& index) {
    std::vector<VersionPart> parts;
    const auto end = index.versions.upper_bound({fragment, UINT64_MAX});
    for (auto it = index.versions.lower_bound({fragment, 0}); it != end; ++it) {
      for (const auto kind :
           {VersionPart::kTheta, VersionPart::kState, VersionPart::kChange}) {
        if (FileOfKind(it->second, kind).bytes > 0)
          parts.push_back(
              {fragment, it->first.second, it->second.round.value_or(0), kind});
      }
    }
    return parts;
  });
}

bool IsNewest(const VersionStore& versions, const VersionPart& part) {
  return versions.ReadIndex([&part](const VersionIndex& index) {
    const auto next = index.versions.upper_bound({part.fragment, part.version});
    return next == index.versions.end() || next->first.first != part.fragment;
  });
}

std::vector<VersionPart> PartsToDrop(const std::vector<VersionPart>& retained,
                                     const KeptFiles& kept,
                                     const HeldVersions& held) {
  const auto stays = [&](const VersionPart& part) {
    if (held.all_up_to >= part.version) return true;
    if (part.kind == VersionPart::kChange)
      return kept.HasChange(part.version) ||
             held.changes.contains(part.version);
    return kept.HasSnapshot(part.version) ||
           held.snapshots.contains(part.version);
  };
  std::vector<VersionPart> parts = retained;
  std::erase_if(parts, stays);
  return parts;
}

std::string PrunedMark(const ModelVersion& model) {
  return absl::StrFormat("%sv%06d-r%06d", kPrunedObjects, model.version,
                         model.round);
}

absl::StatusOr<std::vector<KeptModel>> PrunedAmong(
    Bucket& bucket, std::vector<KeptModel> models) {
  if (models.empty()) return models;
  ASSIGN_OR_RETURN(const Bucket::Page marks, bucket.List(kPrunedObjects));
  const std::set<std::string> marked(marks.begin(), marks.end());
  std::erase_if(models, [&marked](const KeptModel& kept) {
    return !marked.contains(PrunedMark(kept.model));
  });
  return models;
}

void AddDropped(const std::vector<VersionPart>& parts, DroppedFiles& dropped) {
  for (const VersionPart& part : parts) {
    if (part.kind == VersionPart::kState) continue;
    auto& ranges =
        part.kind == VersionPart::kTheta ? dropped.snapshots : dropped.changes;
    if (!ranges.empty() && ranges.back().last + 1 == part.version) {
      ranges.back().last = part.version;
    } else {
      ranges.push_back({part.version, part.version});
    }
  }
}

}  // namespace diloco
