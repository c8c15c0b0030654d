#include "coordinator/offline/verify.h"

#include <algorithm>
#include <memory>
#include <optional>
#include <set>
#include <utility>
#include <vector>

#include "absl/strings/str_cat.h"
#include "common/base/status_macros.h"
#include "coordinator/offline/missing_files.h"
#include "coordinator/offline/replay.h"
#include "coordinator/offline/salvage.h"
#include "coordinator/store/state_dir.h"

namespace diloco {
namespace {

// The most times that a running run's journal and files are compared.
constexpr int kComparisons = 5;

// Files never change, so wrong content is damage whenever it is found. A file
// that is gone may have been pruned, and only CheckNothingMissing judges that.
class Verifier {
 public:
  Verifier(RunArchive& archive, bool may_advance,
           const std::function<void(const Finding&)>& report)
      : archive_(archive), may_advance_(may_advance), report_(report) {}

  absl::StatusOr<bool> Run() {
    CheckSettings();
    for (fragment_ = 0; fragment_ < archive_.state().fragments.size();
         ++fragment_) {
      RETURN_IF_ERROR(CatchUp());
      images_.clear();
      newest_ = archive_.state().fragments[fragment_].version;
      CheckImages();
      CheckBlobs();
      CheckFolds();
    }
    RETURN_IF_ERROR(CatchUp());
    for (const UpdateCommitted& update : PendingUpdates(archive_))
      CheckUpdate(update);
    CheckKeptModels();
    RETURN_IF_ERROR(CheckNothingMissing());
    return good_;
  }

 private:
  absl::Status CatchUp() {
    if (!may_advance_) return absl::OkStatus();
    const absl::Status read = archive_.ReadMore();
    if (read.ok()) return read;
    return absl::UnavailableError(
        absl::StrCat("the journal changed during the check (", read.message(),
                     "); run dilococtl verify again"));
  }

  void Report(const Finding& finding) {
    if (finding.kind == Finding::Kind::kProblem) good_ = false;
    report_(finding);
  }
  void Say(Finding::Kind kind, std::string text) {
    Report({kind, std::move(text)});
  }
  void SayIfDamaged(const std::string& prefix, const absl::Status& failure) {
    if (!absl::IsNotFound(failure))
      Say(Finding::Kind::kProblem, absl::StrCat(prefix, failure.message()));
  }

  // Retention deletes a file only after the records that release it. A file is
  // therefore lost if a journal that was read after it went still needs it.
  absl::Status CheckNothingMissing() {
    std::vector<Finding> suspected, confirmed;
    for (int i = 0; i < kComparisons; ++i) {
      RETURN_IF_ERROR(CatchUp());
      const std::vector<Finding> earlier =
          std::exchange(suspected, FindMissingFiles(archive_, damaged_));
      confirmed = suspected;
      std::erase_if(confirmed, [&earlier](const Finding& finding) {
        return std::ranges::count(earlier, finding.text, &Finding::text) == 0;
      });
      if (confirmed.size() == suspected.size()) break;
    }
    for (const Finding& finding : confirmed) Report(finding);
    return absl::OkStatus();
  }

  // Of the run's creation: a start with an edited run file reads them.
  void CheckSettings() {
    const std::string path = JoinPath(archive_.dir(), kSettingsFile);
    const absl::StatusOr<std::string> text = ReadFile(archive_.fs(), path);
    const Digest& recorded = archive_.created().settings_digest;
    if (!text.ok()) {
      Say(Finding::Kind::kProblem, std::string(text.status().message()));
    } else if (Sha256(*text) != recorded) {
      Say(Finding::Kind::kProblem,
          absl::StrCat(path, " has digest ", Sha256(*text).Short(),
                       ", but the journal records ", recorded.Short()));
    } else {
      Say(Finding::Kind::kGood,
          absl::StrCat("settings of the run's creation, ", recorded.Short()));
    }
  }

  std::string Version(uint64_t version) const {
    return FragmentVersionName(fragment_, version);
  }

  void CheckImages() {
    for (const uint64_t version : archive_.versions().Snapshots(fragment_)) {
      const absl::Status status =
          LoadImage(archive_, fragment_, version).status();
      if (status.ok()) {
        images_.push_back(version);
        intact_.emplace(fragment_, version);
        Say(Finding::Kind::kGood,
            absl::StrCat("snapshot of ", Version(version), ", digest ",
                         archive_.DigestOf(fragment_, version)->Short()));
      } else {
        damaged_.emplace(fragment_, version);
        SayIfDamaged(absl::StrCat("snapshot of ", Version(version), ": "),
                     status);
      }
    }
  }

  void CheckBlobs() {
    const uint64_t first = FirstStoredChange(archive_, fragment_);
    std::optional<FragmentValues> values;
    for (const uint64_t image : images_) {
      if (image + 1 < first) continue;
      absl::StatusOr<FragmentValues> loaded =
          LoadImage(archive_, fragment_, image);
      if (loaded.ok()) values = *std::move(loaded);
      break;
    }
    if (!values.has_value()) return;
    const uint64_t from = values->version;
    while (values->version < newest_) {
      const absl::Status status = ApplyBlob(archive_, fragment_, &*values);
      if (!status.ok()) return SayIfDamaged("", status);
    }
    if (from == newest_) return;
    Say(Finding::Kind::kGood,
        absl::StrCat("stored changes lead from ", Version(from), " to version ",
                     newest_, ", digest ",
                     archive_.DigestOf(fragment_, newest_)->Short()));
  }

  void CheckFolds() {
    // A round's stored change tells its codec. After rollbacks, which add
    // snapshots, a change may have been pruned before the round's updates.
    const uint64_t first = std::max(FirstStoredRound(archive_, fragment_),
                                    FirstStoredChange(archive_, fragment_));
    for (const uint64_t image : images_) {
      if (image + 1 < first || image == newest_) continue;
      FoldFrom(image);
      return;
    }
  }

  void FoldFrom(uint64_t image) {
    absl::StatusOr<FragmentValues> values =
        LoadImage(archive_, fragment_, image);
    if (!values.ok()) return;  // The snapshot has been pruned.
    while (values->version < newest_) {
      const RoundRecord& round =
          *archive_.RoundOfVersion(fragment_, values->version + 1);
      const absl::Status status = Advance(archive_, fragment_, &*values);
      if (status.ok()) continue;
      return SayIfDamaged(absl::StrCat("round ", round.opened.round,
                                       " of fragment ", fragment_, ": "),
                          status);
    }
    Say(Finding::Kind::kGood,
        absl::StrCat("aggregating the rounds after ", Version(image), " up to ",
                     newest_, " again gives the published digests"));
  }

  // CheckImages has read the models that have snapshots of their own.
  void CheckKeptModels() {
    for (const KeptModel& kept : archive_.state().kept.Promised()) {
      absl::Status status;
      for (uint32_t f = 0; f < kept.model.fragments.size() && status.ok();
           ++f) {
        const uint64_t version = kept.model.fragments[f];
        if (!intact_.contains({f, version}))
          status = ValuesAt(archive_, f, version).status();
      }
      if (status.ok() || absl::IsNotFound(status)) continue;
      report_({Finding::Kind::kLost,
               absl::StrCat("kept ", kept.Describe(),
                            " is damaged: ", status.message()),
               kept});
    }
  }

  void CheckUpdate(const UpdateCommitted& update) {
    absl::StatusOr<PartReader> reader = archive_.spools().OpenComplete(
        update.fragment, update.round, update.worker, update.value.digest);
    absl::Status status = reader.status();
    if (status.ok()) {
      const absl::StatusOr<Digest> digest = BlockDigestOfFile(reader->file());
      status = digest.status();
      if (status.ok() && *digest != update.value.digest) {
        status = absl::DataLossError(absl::StrCat(
            "has digest ", digest->Short(), ", but the journal records ",
            update.value.digest.Short()));
      }
    }
    if (status.ok()) {
      Say(Finding::Kind::kGood, UpdateName(update));
    } else {
      SayIfDamaged(UpdateName(update) + ": ", status);
    }
  }

  RunArchive& archive_;
  const bool may_advance_;
  const std::function<void(const Finding&)>& report_;
  bool good_ = true;
  uint32_t fragment_ = 0;
  uint64_t newest_ = 0;
  std::vector<uint64_t> images_;  // Good ones of the fragment, ascending.
  // The snapshots of all fragments that were read, and those that could not be.
  std::set<VersionIndex::Key> intact_, damaged_;
};

}  // namespace

Finding LostModel(const KeptModel& kept) {
  return {Finding::Kind::kLost,
          absl::StrCat("kept ", kept.Describe(), " is missing"), kept};
}

bool VerifyRun(RunArchive& archive,
               const std::function<void(const Finding&)>& report) {
  return *Verifier(archive, /*may_advance=*/false, report).Run();
}

absl::StatusOr<bool> VerifyStateDir(
    FileSystem* fs, const std::string& dir,
    const std::function<void(const Finding&)>& report) {
  ASSIGN_OR_RETURN(const std::unique_ptr<RunArchive> archive,
                   RunArchive::Read(fs, dir));
  const Journal::Scanned& journal = archive->journal();
  report({Finding::Kind::kGood,
          absl::StrCat(
              "journal, ", journal.records, " records in ",
              journal.segments.size(),
              journal.segments.size() == 1 ? " segment" : " segments",
              journal.tail_bytes == 0
                  ? ""
                  : absl::StrCat(", and a torn tail of ", journal.tail_bytes,
                                 " bytes that a restart discards"))});
  ASSIGN_OR_RETURN(const std::string mixed, DescribeMixedSalvage(*archive));
  if (!mixed.empty()) report({Finding::Kind::kMixed, mixed});
  return Verifier(*archive, /*may_advance=*/true, report).Run();
}

}  // namespace diloco
