#include "coordinator/offline/in_store/store_verify.h"

#include <algorithm>
#include <memory>
#include <set>
#include <string>
#include <utility>
#include <vector>

#include "absl/strings/str_cat.h"
#include "common/base/status_macros.h"
#include "coordinator/offline/in_store/store_archive.h"
#include "coordinator/remote/inventory.h"
#include "coordinator/remote/leadership.h"
#include "coordinator/remote/retention.h"
#include "coordinator/remote/store_log.h"
#include "coordinator/versions/whole_models.h"

namespace diloco {
namespace {

class StoreVerifier {
 public:
  // `mirror` is null for a backup.
  StoreVerifier(const RunArchive& archive, Bucket& bucket, Mirror* mirror,
                const std::function<void(const Finding&)>& report)
      : archive_(archive),
        bucket_(bucket),
        mirror_(mirror),
        report_(report),
        intact_snapshots_(archive.state().fragments.size()) {}

  absl::StatusOr<StoreVerdict> Run() {
    ASSIGN_OR_RETURN(const StoreArchive stored,
                     StoreArchive::Read(archive_, bucket_));
    RETURN_IF_ERROR(CheckJournal());
    for (const VersionPart& part : stored.Parts())
      RETURN_IF_ERROR(CheckPart(stored, part));
    if (mirror_ != nullptr) {
      RETURN_IF_ERROR(CheckRetainedSnapshots(stored));
      RETURN_IF_ERROR(CheckUpdates());
    }
    RETURN_IF_ERROR(CheckKeptModels());
    const std::vector<ModelVersion> intact =
        WholeModels(archive_.versions(), intact_snapshots_);
    if (!intact.empty()) verdict_.intact_version = intact.back().version;
    return verdict_;
  }

 private:
  // `needed` says that the run cannot continue unless `status` is OK.
  absl::Status Say(const std::string& what, const absl::Status& status,
                   bool needed) {
    if (IsStoreOutage(status)) return status;
    verdict_.good &= status.ok();
    verdict_.can_continue &= status.ok() || !needed;
    report_(status.ok() ? Finding{Finding::Kind::kGood, what}
                        : Finding{Finding::Kind::kProblem,
                                  absl::StrCat(what, ": ", status.message())});
    return absl::OkStatus();
  }

  // A leader at work explains both newer objects and deleted ones.
  absl::StatusOr<bool> IsLive() {
    if (mirror_ == nullptr) return false;
    return HasAdvanced(*mirror_, archive_);
  }

  absl::Status CheckJournal() {
    std::string what =
        absl::StrCat("journal, ", archive_.journal().records, " records");
    absl::Status status;
    if (mirror_ != nullptr) {
      absl::StrAppend(&what, " in ", mirror_->log().end().objects(),
                      " objects");
      status = mirror_->log().CheckNoGap();
    }
    ASSIGN_OR_RETURN(const Bucket::Page ahead,
                     ListObjectsAhead(bucket_, archive_.state()));
    if (status.ok() && !ahead.empty()) {
      ASSIGN_OR_RETURN(const bool live, IsLive());
      if (!live)
        status = absl::DataLossError(DescribeObjectAhead(bucket_, ahead[0]));
    }
    return Say(what, status, /*needed=*/true);
  }

  absl::Status CheckPart(const StoreArchive& stored, const VersionPart& part) {
    const absl::Status status = stored.Check(part);
    if (absl::IsNotFound(status) && stored.IsGone(part)) {
      ASSIGN_OR_RETURN(const bool live, IsLive());
      if (live || !stored.IsOfNewestSnapshot(part)) return absl::OkStatus();
    }
    const std::string version =
        absl::StrCat("version ", part.version, " of fragment ", part.fragment);
    const bool newest =
        part.version == archive_.state().fragments[part.fragment].version;
    if (part.kind == VersionPart::kChange)
      return Say("change to " + version, status, newest);
    // The model comes before the outer state, and both make one finding.
    const VersionIndex::Key key = {part.fragment, part.version};
    if (status.ok() && part.kind == VersionPart::kTheta) {
      intact_models_.insert(key);
      return absl::OkStatus();
    }
    if (status.ok() && !intact_models_.contains(key)) return absl::OkStatus();
    if (status.ok()) intact_snapshots_[part.fragment].insert(part.version);
    return Say(
        absl::StrCat(
            "snapshot of ", version, ", digest ",
            archive_.FilesOf(part.fragment, part.version).digest.Short()),
        status, newest);
  }

  absl::Status CheckRetainedSnapshots(const StoreArchive& stored) {
    ASSIGN_OR_RETURN(const auto snapshots, stored.SnapshotsWithoutManifest());
    if (snapshots.empty()) return absl::OkStatus();
    // A leader may have dropped these snapshots, and mends manifests itself.
    ASSIGN_OR_RETURN(const bool live, IsLive());
    if (live) return absl::OkStatus();
    for (const auto& [key, has_slices] : snapshots) {
      const std::string what = absl::StrCat("snapshot of version ", key.second,
                                            " of fragment ", key.first);
      if (has_slices) {
        RETURN_IF_ERROR(Say(what, absl::DataLossError(kNoManifest), false));
      } else if (!archive_.state().kept.every.has_value()) {
        // Releases up to 0.4.0 leave no trace of a `prune`.
        RETURN_IF_ERROR(Say(what + " is absent: pruned, or else lost",
                            absl::OkStatus(), false));
      }
    }
    return absl::OkStatus();
  }

  absl::Status CheckUpdates() {
    for (const RoundRecord& round : archive_.rounds()) {
      if (round.published.has_value() || round.undone ||
          (round.closed.has_value() && round.closed->IsVoid()))
        continue;
      for (const auto& [worker, update] : round.updates) {
        const std::string name = UploadName(update.fragment, update.round,
                                            worker, update.value.digest);
        const auto manifest = ReadUpdateManifest(bucket_, name);
        const absl::Status status =
            manifest.ok() ? CheckSlices(bucket_, *manifest) : manifest.status();
        if (absl::IsNotFound(status)) {
          ASSIGN_OR_RETURN(const bool pruned, IsAggregatedByNow(update));
          if (pruned) continue;
        }
        RETURN_IF_ERROR(
            Say(absl::StrCat("update of ", worker, " for round ", update.round),
                status, /*needed=*/true));
      }
    }
    return absl::OkStatus();
  }

  absl::Status CheckKeptModels() {
    ASSIGN_OR_RETURN(const std::vector<KeptModel> lost,
                     LostModels(archive_.state(), intact_snapshots_, bucket_));
    if (lost.empty()) return absl::OkStatus();
    // A better model may have replaced the best one meanwhile.
    ASSIGN_OR_RETURN(const State* const now, StateByNow());
    for (const KeptModel& kept : lost) {
      if (now->kept.Promises(kept.model)) report_(LostModel(kept));
    }
    return absl::OkStatus();
  }

  absl::StatusOr<const State*> StateByNow() {
    ASSIGN_OR_RETURN(const bool live, IsLive());
    if (!live) return &archive_.state();
    if (later_ == nullptr ||
        later_->journal().records < mirror_->log().end().records()) {
      ASSIGN_OR_RETURN(later_, RunArchive::Read(archive_.fs(), archive_.dir()));
    }
    return &later_->state();
  }

  absl::StatusOr<bool> IsAggregatedByNow(const UpdateCommitted& update) {
    ASSIGN_OR_RETURN(const State* const state, StateByNow());
    const FragmentState& now = state->fragments[update.fragment];
    return !(now.open.has_value() && now.open->round == update.round) &&
           !(now.folding.has_value() && now.folding->round == update.round);
  }

  const RunArchive& archive_;
  Bucket& bucket_;
  Mirror* const mirror_;
  const std::function<void(const Finding&)>& report_;
  std::unique_ptr<RunArchive> later_;  // The journal of a live run, read again.
  std::set<VersionIndex::Key> intact_models_;
  Restorable intact_snapshots_;
  StoreVerdict verdict_;
};

}  // namespace

absl::StatusOr<bool> HasAdvanced(Mirror& mirror, const RunArchive& archive) {
  RETURN_IF_ERROR(mirror.CatchUp());
  return mirror.log().end().records() > archive.journal().records;
}

absl::StatusOr<std::vector<KeptModel>> LostModels(const State& state,
                                                  const Restorable& restorable,
                                                  Bucket& bucket) {
  std::vector<KeptModel> lost = MissingModels(state, restorable);
  ASSIGN_OR_RETURN(const std::vector<KeptModel> pruned,
                   PrunedAmong(bucket, lost));
  std::erase_if(lost, [&pruned](const KeptModel& kept) {
    return std::ranges::count(pruned, kept) > 0;
  });
  return lost;
}

absl::StatusOr<StoreVerdict> VerifyStore(
    Mirror& mirror, const std::function<void(const Finding&)>& report) {
  const MirrorOptions& options = mirror.options();
  ASSIGN_OR_RETURN(const std::unique_ptr<RunArchive> archive,
                   RunArchive::Read(options.fs, options.dir));
  return StoreVerifier(*archive, *options.bucket, &mirror, report).Run();
}

absl::StatusOr<StoreVerdict> VerifyVersions(
    const RunArchive& archive, Bucket& bucket,
    const std::function<void(const Finding&)>& report) {
  return StoreVerifier(archive, bucket, nullptr, report).Run();
}

}  // namespace diloco
