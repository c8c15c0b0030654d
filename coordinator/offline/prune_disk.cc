#include "coordinator/offline/prune_disk.h"

#include <algorithm>

#include "common/base/status_macros.h"
#include "coordinator/store/deletion_marks.h"
#include "coordinator/versions/whole_models.h"

namespace diloco {

absl::StatusOr<PrunedVersions> PruneDisk(RunArchive& archive,
                                         const std::vector<KeptModel>& spared,
                                         bool dry_run) {
  VersionStore& versions = archive.versions();
  const Restorable before = versions.AllRestorable();
  Restorable left = before;
  std::vector<KeptFiles> files;
  for (uint32_t f = 0; f < left.size(); ++f) {
    // The snapshot before the newest is what rebuilds the newest.
    const KeptFiles& kept =
        files.emplace_back(versions.FilesToKeep(f, /*recent=*/2, spared));
    std::erase_if(left[f], [&kept](uint64_t version) {
      return !kept.HasSnapshot(version) && !kept.HasChange(version);
    });
  }
  PrunedVersions result;
  for (const ModelVersion& model : WholeModels(versions, before))
    (IsWhole(model, left) ? result.kept : result.deleted)
        .push_back(model.version);
  if (dry_run) return result;

  const DeletionMarks marks(archive.fs(), archive.dir());
  const auto mark = [&]() -> absl::Status {
    for (const KeptModel& kept : MissingModels(archive.state(), left)) {
      // A mark must not excuse an earlier loss.
      if (IsWhole(kept.model, before)) RETURN_IF_ERROR(marks.Add(kept.model));
    }
    return absl::OkStatus();
  };
  const absl::Status marked = mark();
  if (!absl::IsResourceExhausted(marked)) RETURN_IF_ERROR(marked);
  for (uint32_t f = 0; f < files.size(); ++f) {
    const uint64_t round =
        versions.Version(f, files[f].snapshots_from).round.value_or(0);
    RETURN_IF_ERROR(versions.Prune(f, files[f], Instant()).status());
    RETURN_IF_ERROR(archive.spools().Prune(f, round, /*evidence=*/SIZE_MAX,
                                           files[f].rounds));
  }
  // Some file systems have room for an empty file only now.
  if (!marked.ok()) {
    RETURN_IF_ERROR(
        WithContext(mark(),
                    "the versions are deleted, but the run will report them as "
                    "lost until you run dilococtl unpin --lost"));
  }
  return result;
}

}  // namespace diloco
