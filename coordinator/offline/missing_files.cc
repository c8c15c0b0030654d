#include "coordinator/offline/missing_files.h"

#include <algorithm>
#include <optional>

#include "absl/strings/str_cat.h"
#include "coordinator/store/state_dir.h"
#include "coordinator/versions/whole_models.h"

namespace diloco {
namespace {

bool HasFile(const RunArchive& archive, uint32_t fragment, uint64_t version,
             const char* suffix) {
  return archive.versions().Find(fragment, version, suffix).has_value();
}

// Retention deletes a snapshot's model before its outer state, and never
// touches the newest two snapshots.
void FindHalfSnapshots(const RunArchive& archive, uint32_t fragment,
                       std::vector<std::string>& problems) {
  const uint64_t newest = archive.state().fragments[fragment].version;
  int later = 0;
  for (uint64_t version = newest + 1; version-- > 0;) {
    if (archive.FilesOf(fragment, version).theta_image.bytes == 0) continue;
    const bool outer = HasFile(archive, fragment, version, kMomentumSuffix);
    const bool model = HasFile(archive, fragment, version, kThetaSuffix);
    if (model != outer && (model || later < 2)) {
      problems.push_back(absl::StrCat("the ", model ? "outer state" : "model",
                                      " snapshot of ",
                                      FragmentVersionName(fragment, version),
                                      " is not in ", archive.dir()));
    }
    ++later;
  }
}

void FindGaps(RunArchive& archive, uint32_t fragment,
              const std::set<VersionIndex::Key>& unusable,
              std::vector<std::string>& problems) {
  const std::string newest = FragmentVersionName(
      fragment, archive.state().fragments[fragment].version);
  std::vector<uint64_t> snapshots = archive.versions().Snapshots(fragment);
  std::erase_if(snapshots, [&](uint64_t version) {
    return unusable.contains({fragment, version});
  });
  if (snapshots.empty()) {
    problems.push_back(
        absl::StrCat(newest, " has no intact snapshot: restore a backup"));
    return;
  }
  const uint64_t next = snapshots.back() + 1;
  if (FirstStoredChange(archive, fragment) > next) {
    problems.push_back(
        absl::StrCat("no stored changes lead from a snapshot to ", newest,
                     ", so workers cannot download it"));
  }
  if (const uint64_t first = FirstStoredRound(archive, fragment);
      first > next) {
    problems.push_back(absl::StrCat(
        "a restart needs the updates of ", FragmentVersionName(fragment, next),
        " and later, but those of ", FragmentVersionName(fragment, first - 1),
        " are incomplete"));
  }
}

}  // namespace

std::vector<Finding> FindMissingFiles(
    RunArchive& archive, const std::set<VersionIndex::Key>& unusable) {
  std::vector<std::string> problems;
  const auto unknown =
      FindUnknownFile(archive.fs(), archive.dir(), archive.known_files());
  if (const auto path = unknown.value_or(std::nullopt)) {
    problems.push_back(
        absl::StrCat("the journal ends too early to explain ", *path,
                     "; dilococtl restore --accept-loss salvages the run"));
  }
  for (uint32_t f = 0; f < archive.state().fragments.size(); ++f) {
    FindHalfSnapshots(archive, f, problems);
    FindGaps(archive, f, unusable, problems);
  }
  for (const UpdateCommitted& update : PendingUpdates(archive)) {
    const std::string path = archive.spools().CompletePath(
        update.fragment, update.round, update.worker, update.value.digest);
    if (!archive.fs()->Exists(path))
      problems.push_back(UpdateName(update) + ": " + path + " is missing");
  }
  std::vector<Finding> findings;
  findings.reserve(problems.size());
  for (std::string& text : problems)
    findings.push_back({Finding::Kind::kProblem, std::move(text)});
  for (const KeptModel& kept :
       MissingModels(archive.state(), archive.versions().AllRestorable()))
    findings.push_back(LostModel(kept));
  return findings;
}

uint64_t FirstStoredChange(const RunArchive& archive, uint32_t fragment) {
  uint64_t first = archive.state().fragments[fragment].version + 1;
  while (first > 1 && HasFile(archive, fragment, first - 1, kBlobSuffix))
    --first;
  return first;
}

uint64_t FirstStoredRound(RunArchive& archive, uint32_t fragment) {
  const auto is_stored = [&](const RoundRecord* round) {
    if (round == nullptr || !round->closed.has_value()) return false;
    return std::ranges::all_of(
        round->closed->members, [&](const RoundMember& member) {
          return archive.spools()
              .OpenComplete(fragment, round->opened.round, member.worker,
                            member.digest)
              .ok();
        });
  };
  uint64_t first = archive.state().fragments[fragment].version + 1;
  while (first > 1 && is_stored(archive.RoundOfVersion(fragment, first - 1)))
    --first;
  return first;
}

std::vector<UpdateCommitted> PendingUpdates(const RunArchive& archive) {
  std::vector<UpdateCommitted> updates;
  for (const FragmentState& fragment : archive.state().fragments) {
    if (fragment.open.has_value()) {
      for (const auto& [worker, update] : fragment.open->committed)
        updates.push_back(static_cast<const UpdateCommitted&>(update));
    }
    if (!fragment.folding.has_value()) continue;
    for (const RoundMember& member : fragment.folding->members) {
      updates.push_back(static_cast<const UpdateCommitted&>(
          fragment.last_committed.at(member.worker)));
    }
  }
  return updates;
}

std::string FragmentVersionName(uint32_t fragment, uint64_t version) {
  return absl::StrCat("version ", version, " of fragment ", fragment);
}

std::string UpdateName(const UpdateCommitted& update) {
  return absl::StrCat("update of ", update.worker, " for round ", update.round);
}

}  // namespace diloco
