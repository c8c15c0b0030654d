#include "coordinator/offline/salvage.h"

#include <algorithm>
#include <functional>
#include <memory>
#include <set>
#include <utility>
#include <vector>

#include "absl/strings/match.h"
#include "absl/strings/numbers.h"
#include "absl/strings/str_cat.h"
#include "common/base/status_macros.h"
#include "common/tensor/part_file.h"
#include "coordinator/offline/replay.h"
#include "coordinator/store/part_values.h"
#include "coordinator/store/state_dir.h"
#include "coordinator/versions/whole_models.h"

namespace diloco {
namespace {

// Checked by the checksums that the file itself carries.
absl::StatusOr<std::vector<float>> ReadWhole(FileSystem* fs,
                                             const std::string& path,
                                             uint32_t fragment,
                                             uint64_t bytes) {
  ASSIGN_OR_RETURN(std::unique_ptr<ReadableFile> file, fs->OpenForRead(path));
  FileRef ref;
  ASSIGN_OR_RETURN(ref.digest, BlockDigestOfFile(*file));
  ASSIGN_OR_RETURN(ref.bytes, file->Size());
  if (ref.bytes != bytes) {
    return absl::DataLossError(
        absl::StrCat(path, " has ", ref.bytes,
                     " bytes, but the run's first snapshot has ", bytes));
  }
  ASSIGN_OR_RETURN(const PartReader reader,
                   PartReader::Open(std::move(file), path));
  std::vector<float> values(static_cast<size_t>(reader.header().elements));
  RETURN_IF_ERROR(
      ReadPartValues(fs, path, ref, fragment, absl::MakeSpan(values)));
  return values;
}

// Returns the fragment's values at `version`, with the outer state and the
// version number of the snapshot `from`.
absl::StatusOr<FragmentValues> FollowChanges(const RunArchive& archive,
                                             const std::string& dir,
                                             uint32_t fragment, uint64_t from,
                                             uint64_t version) {
  FileSystem* const fs = archive.fs();
  const auto path = [&](uint64_t of, const char* suffix) {
    return JoinPath(dir, VersionFileName(fragment, of, suffix));
  };
  const RunCreated::Fragment& first = archive.created().fragments[fragment];
  FragmentValues values;
  values.version = from;
  ASSIGN_OR_RETURN(values.theta, ReadWhole(fs, path(from, kThetaSuffix),
                                           fragment, first.theta_image.bytes));
  ASSIGN_OR_RETURN(values.outer_state,
                   ReadWhole(fs, path(from, kMomentumSuffix), fragment,
                             first.momentum_image.bytes));
  for (uint64_t next = from + 1; next <= version; ++next) {
    const std::string name = path(next, kBlobSuffix);
    ASSIGN_OR_RETURN(std::unique_ptr<ReadableFile> file, fs->OpenForRead(name));
    ASSIGN_OR_RETURN(const PartReader blob,
                     PartReader::Open(std::move(file), name));
    RETURN_IF_ERROR(AddChange(blob, next, absl::MakeSpan(values.theta)));
  }
  return values;
}

// The versions of a fragment's snapshots, newest first.
using Snapshots = std::set<uint64_t, std::greater<>>;

// NOT_FOUND if some fragment cannot be brought to that model.
absl::StatusOr<LaterModel> BuildLaterModel(
    RunArchive& archive, const std::string& damaged,
    const std::vector<Snapshots>& snapshots, uint64_t steps) {
  LaterModel model = {steps};
  for (uint32_t f = 0; f < snapshots.size(); ++f) {
    const uint64_t number = archive.state().newest.fragments[f];
    absl::StatusOr<FragmentValues> values = absl::NotFoundError("");
    for (auto from = snapshots[f].lower_bound(number + steps);
         from != snapshots[f].end() && !values.ok(); ++from)
      values = FollowChanges(archive, damaged, f, *from, number + steps);
    if (!values.ok()) return absl::NotFoundError(values.status().message());
    model.outer_state_lag =
        std::max(model.outer_state_lag, number + steps - values->version);
    ASSIGN_OR_RETURN(const SnapshotFiles files,
                     WriteSnapshot(archive.versions(), f, number, *values));
    LineageStarted::Fragment& begin =
        model.fragments.emplace_back(archive.BeginningAt(f, number));
    begin.digest = DigestOfValues(values->theta);
    begin.theta_image = files.theta;
    begin.momentum_image = files.momentum;
    // The change of that number leads to other values.
    if (const auto change = archive.versions().Find(f, number, kBlobSuffix))
      RETURN_IF_ERROR(archive.fs()->Remove(change->path));
  }
  return model;
}

// Returns the version that an earlier release has taken for the fragment. Only
// the record's reason tells of a later snapshot under an earlier number.
uint64_t SalvagedVersion(const LineageStarted& fact, uint32_t fragment) {
  uint64_t version = fact.fragments[fragment].version;
  const std::string before =
      absl::StrCat("no snapshot of fragment ", fragment, " up to version ",
                   version, " is left: using the snapshot of version ");
  const size_t at = fact.reason.find(before);
  if (at == std::string::npos) return version;
  const std::string rest = fact.reason.substr(at + before.size());
  uint64_t later = 0;
  return absl::SimpleAtoi(rest.substr(0, rest.find(',')), &later) ? later
                                                                  : version;
}

// `versions` has each fragment's newest version before the record.
std::string DescribeIfMixed(const LineageStarted& fact,
                            const std::vector<uint64_t>& versions) {
  // Later releases word the reason of a salvage differently.
  if (!absl::StrContains(fact.reason, "; the journal after record ")) return "";
  std::set<uint64_t> taken;
  std::set<int64_t> shifts;
  for (uint32_t f = 0; f < versions.size(); ++f) {
    const uint64_t version = SalvagedVersion(fact, f);
    taken.insert(version);
    shifts.insert(static_cast<int64_t>(version - versions[f]));
  }
  if (*shifts.rbegin() - *shifts.begin() <= 1) return "";
  return absl::StrCat(
      "the run continues from version ", fact.version(),
      ", a model that it never had: restore --accept-loss of an earlier "
      "release joined fragments from distant rounds, after ",
      *taken.begin(), " to ", *taken.rbegin(), " outer steps");
}

}  // namespace

std::vector<ModelVersion> SalvageableModels(const RunArchive& archive) {
  const State& state = archive.state();
  std::vector<ModelVersion> models =
      WholeModels(archive.versions(), archive.versions().AllRestorable());
  std::ranges::reverse(models);
  const std::vector<ModelVersion> all = models;
  // Staggered fragments, or a run that was rolled back into a sync, may have no
  // model nearby that completes a round.
  std::erase_if(models, [&](const ModelVersion& model) {
    if (!model.IsMidRound()) return false;
    if (state.parts > 1) return model.version != state.newest.version;
    return std::ranges::any_of(all, [&](const ModelVersion& other) {
      return !other.IsMidRound() && other.version < model.version &&
             other.version + state.fragments.size() > model.version;
    });
  });
  return models;
}

absl::StatusOr<LaterModel> SalvageLaterModel(RunArchive& archive,
                                             const std::string& damaged) {
  const std::vector<uint64_t>& newest = archive.state().newest.fragments;
  std::vector<Snapshots> snapshots(newest.size());
  std::set<uint64_t, std::greater<>> distances = {0};
  for (const ListedFile& file : ListVersionFiles(archive.fs(), damaged)) {
    if (file.fragment >= newest.size() || file.suffix != kThetaSuffix ||
        !file.ending.empty())
      continue;
    snapshots[file.fragment].insert(file.version);
    if (file.version > newest[file.fragment])
      distances.insert(file.version - newest[file.fragment]);
  }
  for (const uint64_t steps : distances) {
    absl::StatusOr<LaterModel> model =
        BuildLaterModel(archive, damaged, snapshots, steps);
    if (!absl::IsNotFound(model.status())) return model;
  }
  return absl::NotFoundError(absl::StrCat(
      "the files in ", damaged, " give no whole model, neither up to ",
      archive.state().newest.Name(),
      ", where the journal ends, nor later; restore a backup with dilococtl "
      "restore BACKUP --out DIR, or start a new run"));
}

absl::StatusOr<std::string> DescribeMixedSalvage(const RunArchive& archive) {
  if (archive.state().past_lineages.empty()) return "";
  std::vector<uint64_t> versions(archive.state().fragments.size());
  std::string description;
  uint64_t mixed_version = 0;
  RETURN_IF_ERROR(archive.ForEachFact([&](const Fact& fact) {
    if (const auto* published = std::get_if<VersionPublished>(&fact))
      versions[published->fragment] = published->version;
    const auto* lineage = std::get_if<LineageStarted>(&fact);
    if (lineage == nullptr) return;
    if (lineage->version() < mixed_version) description.clear();
    if (description.empty()) {
      description = DescribeIfMixed(*lineage, versions);
      mixed_version = lineage->version();
    }
    for (uint32_t f = 0; f < versions.size(); ++f)
      versions[f] = lineage->fragments[f].version;
  }));
  return description;
}

}  // namespace diloco
