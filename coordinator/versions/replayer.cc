#include "coordinator/versions/replayer.h"

#include <algorithm>
#include <utility>

#include "absl/strings/str_cat.h"
#include "common/base/status_macros.h"
#include "coordinator/aggregate/reproduced.h"

namespace diloco {
namespace {

// Takes what a fold writes, for its digest alone.
class NullFile final : public WritableFile {
 public:
  absl::Status WriteAt(uint64_t offset, absl::string_view bytes) override {
    size_ = std::max(size_, offset + bytes.size());
    return absl::OkStatus();
  }
  absl::Status Sync() override { return absl::OkStatus(); }
  void StartWriteBack() override {}
  absl::Status Truncate(uint64_t size) override {
    size_ = size;
    return absl::OkStatus();
  }
  absl::Status Reserve(uint64_t) override { return absl::OkStatus(); }
  absl::StatusOr<uint64_t> Size() const override { return size_; }

 private:
  uint64_t size_ = 0;
};

uint64_t SnapshotBytes(const std::vector<float>& values) {
  return PartFileBytes(Codec::kFp32, std::ssize(values));
}

}  // namespace

absl::StatusOr<SnapshotFiles> WriteSnapshot(VersionStore& versions,
                                            uint32_t fragment, uint64_t version,
                                            const FragmentValues& values) {
  const auto write = [&]() -> absl::StatusOr<SnapshotFiles> {
    ASSIGN_OR_RETURN(VersionStore::Pending pending,
                     versions.Create(fragment, version, /*with_blob=*/false,
                                     /*with_image=*/true));
    ASSIGN_OR_RETURN(const Digest theta, WriteImage(pending.theta_image.get(),
                                                    fragment, values.theta));
    ASSIGN_OR_RETURN(
        const Digest outer_state,
        WriteImage(pending.momentum_image.get(), fragment, values.outer_state));
    RETURN_IF_ERROR(versions.Commit(std::move(pending)));
    return SnapshotFiles{{theta, SnapshotBytes(values.theta)},
                         {outer_state, SnapshotBytes(values.outer_state)}};
  };
  absl::StatusOr<SnapshotFiles> files = write();
  // Half a snapshot must not stay on a disk that is full.
  if (!files.ok()) versions.Abandon(fragment, version);
  return files;
}

Replayer::Replayer(VersionStore& versions, SpoolStore& spools,
                   uint32_t fragment, std::vector<MergeTensor> tensors,
                   Codec down)
    : versions_(versions),
      spools_(spools),
      fragment_(fragment),
      tensors_(std::move(tensors)),
      down_(down) {}

absl::StatusOr<FoldResult> Replayer::Aggregate(
    const RoundClosed& closed, const VersionStore::Pending* files,
    FragmentValues& values) const {
  if (closed.step.merge != "mean" && tensors_.empty()) {
    return absl::FailedPreconditionError(absl::StrCat(
        "round ", closed.round, " used ", closed.step.merge,
        ", but the release that created this run did not journal where tensors "
        "begin, so it cannot be aggregated again offline"));
  }
  RoundEntry known = versions_.Round(fragment_, closed.round);
  std::vector<PartReader> readers;
  readers.reserve(closed.members.size());
  std::vector<FoldMember> members;
  for (const RoundMember& member : closed.members) {
    ASSIGN_OR_RETURN(PartReader reader,
                     spools_.OpenComplete(fragment_, closed.round,
                                          member.worker, member.digest));
    readers.push_back(std::move(reader));
    members.push_back({member.worker, member.weight, &readers.back(),
                       known.max_abs[member.worker]});
  }
  NullFile nowhere;
  const FoldOutput output =
      files == nullptr ? FoldOutput{&nowhere, &nowhere, &nowhere}
                       : FoldOutput{files->blob.get(), files->theta_image.get(),
                                    files->momentum_image.get()};
  ASSIGN_OR_RETURN(
      const FoldResult result,
      Fold(fragment_, members, closed.step, down_, absl::MakeSpan(values.theta),
           absl::MakeSpan(values.outer_state), output, {tensors_}));
  ++values.version;
  return result;
}

absl::Status Replayer::Advance(FragmentValues& values, bool repair) const {
  const VersionEntry recorded =
      versions_.Version(fragment_, values.version + 1);
  const std::optional<RoundClosed> closed =
      recorded.round.has_value()
          ? versions_.Round(fragment_, *recorded.round).closed
          : std::nullopt;
  if (!closed.has_value()) {
    return absl::DataLossError("the record of its round is no longer kept");
  }
  VersionStore::Pending files;
  if (repair) {
    const bool snapshot = recorded.theta_image.bytes > 0;
    absl::StatusOr<VersionStore::Pending> staged = StageNext(values, snapshot);
    // A full disk must not hold up a version that needs no repair.
    if (absl::IsResourceExhausted(staged.status()) && !snapshot &&
        versions_.HasGoodChange(fragment_, values.version + 1)) {
      versions_.Abandon(fragment_, values.version + 1);
      repair = false;
    } else {
      ASSIGN_OR_RETURN(files, std::move(staged));
    }
  }
  ASSIGN_OR_RETURN(const FoldResult result,
                   Aggregate(*closed, repair ? &files : nullptr, values));
  RETURN_IF_ERROR(CheckReproduced(
      {fragment_, closed->round, values.version, recorded.digest, recorded.blob,
       recorded.theta_image, recorded.momentum_image},
      result));
  return repair ? versions_.Restore(std::move(files)) : absl::OkStatus();
}

// A step that ran out of space halfway would have spoilt the values.
absl::StatusOr<VersionStore::Pending> Replayer::StageNext(
    const FragmentValues& values, bool snapshot) const {
  ASSIGN_OR_RETURN(VersionStore::Pending files,
                   versions_.Create(fragment_, values.version + 1,
                                    /*with_blob=*/true, snapshot));
  RETURN_IF_ERROR(
      files.blob->Reserve(PartFileBytes(down_, std::ssize(values.theta))));
  if (snapshot) {
    RETURN_IF_ERROR(files.theta_image->Reserve(SnapshotBytes(values.theta)));
    RETURN_IF_ERROR(
        files.momentum_image->Reserve(SnapshotBytes(values.outer_state)));
  }
  return files;
}

}  // namespace diloco
