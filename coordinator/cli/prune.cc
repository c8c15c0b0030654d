// `dilococtl prune`: deletes old versions from a disk or a store, even a full
// one.
#include <algorithm>
#include <cstdio>
#include <memory>
#include <set>
#include <string>
#include <vector>

#include "absl/strings/numbers.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_format.h"
#include "absl/strings/strip.h"
#include "common/base/logging.h"
#include "common/base/status_macros.h"
#include "coordinator/cli/commands.h"
#include "coordinator/cli/message_json.h"
#include "coordinator/cli/run_source.h"
#include "coordinator/offline/prune_disk.h"
#include "coordinator/remote/retention.h"
#include "coordinator/remote/sweeper.h"
#include "coordinator/store/journal_summary.h"
#include "coordinator/versions/whole_models.h"

namespace diloco {
namespace {

absl::StatusOr<Cadence> CadenceToSpare(const Invocation& invocation) {
  if (!invocation.Has("keep-every")) {
    return absl::InvalidArgumentError(
        "prune needs --keep-every N, which spares every Nth version, or "
        "--keep-every \"N rounds\"; 0 spares none");
  }
  const std::string text = invocation.Get("keep-every");
  absl::string_view count = text;
  Cadence every = {.in_rounds = absl::ConsumeSuffix(&count, " rounds") ||
                                absl::ConsumeSuffix(&count, " round")};
  if (absl::SimpleAtoi(count, &every.count)) return every;
  return absl::InvalidArgumentError(
      absl::StrCat("--keep-every ", text,
                   ": expected a whole number, such as 12, or \"12 rounds\""));
}

// Returns the last round that the model has completed.
uint64_t RoundsIn(const ModelVersion& model, const VersionStore& versions) {
  uint64_t round = UINT64_MAX;
  for (uint32_t f = 0; f < model.fragments.size(); ++f)
    round = std::min(round,
                     versions.Version(f, model.fragments[f]).round.value_or(0));
  return round;
}

// `every` takes the place of keep.every, and the other reasons still hold.
// Where a multiple was never kept, the next model of keep.every stands in for
// it.
std::vector<KeptModel> ModelsToSpare(const State& state, const Cadence& every,
                                     const VersionStore& versions) {
  std::vector<KeptModel> models = state.kept.All();
  std::erase_if(models, [](const KeptModel& kept) {
    return kept.reasons == kKeptPeriodically;
  });
  if (every.count == 0) return models;
  std::set<uint64_t> periods;
  for (const ModelVersion& model :
       WholeModels(versions, versions.AllRestorable())) {
    if (!every.Includes(model) &&
        !state.kept.Has(model.version, kKeptPeriodically))
      continue;
    const uint64_t place =
        every.in_rounds ? RoundsIn(model, versions) : model.version;
    if (periods.insert(place / every.count).second || every.Includes(model))
      models.push_back({model});
  }
  return models;
}

absl::Status MarkPruned(Bucket& bucket, const std::vector<KeptModel>& models) {
  for (const KeptModel& kept : models)
    RETURN_IF_ERROR(bucket.Overwrite(PrunedMark(kept.model), "pruned\n"));
  return absl::OkStatus();
}

absl::StatusOr<uint64_t> DeleteUnretained(Bucket& bucket, const State& state,
                                          const VersionStore& versions) {
  uint64_t deleted = 0;
  for (uint32_t f = 0; f < state.fragments.size(); ++f) {
    const FragmentState& fragment = state.fragments[f];
    uint64_t settled = fragment.last_round;
    if (fragment.open.has_value()) settled = fragment.open->round - 1;
    if (fragment.folding.has_value()) settled = fragment.folding->round - 1;
    ASSIGN_OR_RETURN(const uint64_t objects,
                     PruneFragment(bucket, versions, f, settled));
    deleted += objects;
  }
  return deleted;
}

// A local run has no objects to count.
void PrintPruned(const Invocation& invocation, const PrunedVersions& versions,
                 uint64_t objects) {
  const bool dry = invocation.Has("dry-run");
  if (invocation.json) {
    std::printf("%s\n", JsonLine({{"deleted_objects", objects},
                                  {"dry_run", dry},
                                  {"deleted_versions", versions.deleted},
                                  {"kept_versions", versions.kept}})
                            .c_str());
    return;
  }
  std::printf("%s versions: %s\nkept versions: %s\n",
              dry ? "would delete" : "deleted",
              VersionRanges(versions.deleted).c_str(),
              VersionRanges(versions.kept).c_str());
  if (dry) return;
  if (objects > 0) absl::PrintF("deleted %d objects\n", objects);
  std::puts(
      "lower keep.last or raise keep.every if the space would fill again");
}

absl::Status RunPrune(const Invocation& invocation) {
  ASSIGN_OR_RETURN(const Cadence every, CadenceToSpare(invocation));
  ASSIGN_OR_RETURN(const auto source, RunSource::Open(invocation.positional[0],
                                                      RunSource::kObjects));
  const bool dry = invocation.Has("dry-run");
  if (source->bucket() == nullptr) {
    ASSIGN_OR_RETURN(const std::unique_ptr<RunArchive> archive,
                     RunArchive::Read(FileSystem::Posix(), source->dir()));
    const std::vector<KeptModel> models =
        ModelsToSpare(archive->state(), every, archive->versions());
    ASSIGN_OR_RETURN(const PrunedVersions pruned,
                     PruneDisk(*archive, models, dry));
    PrintPruned(invocation, pruned, /*objects=*/0);
    return absl::OkStatus();
  }
  if (source->store() == nullptr) {
    return absl::FailedPreconditionError(
        invocation.positional[0] +
        " is a backup of a run in a store, which cannot be pruned");
  }
  ASSIGN_OR_RETURN(const JournalSummary journal,
                   SummariseWholeJournal(FileSystem::Posix(), source->dir()));
  const State& state = journal.state;
  // The mirror has a manifest for each file that an earlier prune has left.
  VersionStore versions, mirrored(FileSystem::Posix(), source->dir());
  for (const Fact& fact : journal.facts) {
    versions.Learn(fact);
    mirrored.Learn(fact);
  }
  const std::vector<ModelVersion> whole =
      WholeModels(mirrored, mirrored.AllRestorable());
  const Restorable before = versions.AllRestorable();
  DropAllBut(ModelsToSpare(state, every, versions), versions);
  const Restorable left = versions.AllRestorable();
  std::vector<uint64_t> spared, doomed;
  for (const ModelVersion& model : whole)
    (IsWhole(model, left) ? spared : doomed).push_back(model.version);
  uint64_t deleted = 0;
  if (!dry) {
    Bucket& bucket = *source->store()->bucket;
    std::vector<KeptModel> given_up = MissingModels(state, left);
    // A mark must not excuse an earlier loss.
    std::erase_if(given_up, [&before](const KeptModel& kept) {
      return !IsWhole(kept.model, before);
    });
    const bool marked = MarkPruned(bucket, given_up).ok();
    ASSIGN_OR_RETURN(deleted, DeleteUnretained(bucket, state, versions));
    // A full bucket takes the marks only now.
    if (!marked && !MarkPruned(bucket, given_up).ok()) {
      DILOCO_LOG(WARNING)
          << "the bucket refuses writes, so the run will report "
             "these versions as lost; run dilococtl unpin --lost";
    }
  }
  PrintPruned(invocation, {doomed, spared}, deleted);
  return absl::OkStatus();
}

}  // namespace

CommandSpec PruneCommand() {
  CommandSpec command;
  command.name = "prune";
  command.summary = "free room by deleting old versions";
  command.positional = {"[DIR]"};
  command.flags = {{"keep-every", "N",
                    "spare every Nth version, or with \"N rounds\" every Nth "
                    "round (required)"},
                   {"dry-run", "", "list the versions, and delete nothing"}};
  command.details =
      "Permanently deletes old versions. It spares the newest, those of\n"
      "--keep-every (0 spares none), the pinned ones, the best, the last "
      "before\n"
      "the decay, and those that a guard may name. A new keep.every applies\n"
      "only to new versions, and this command applies it to the old ones.\n"
      "\n"
      "It works on a full disk or bucket, with or without a running\n"
      "coordinator. The run continues once it has room.\n";
  command.details += kRunSourceHelp;
  command.example =
      "  dilococtl prune run.yaml --keep-every \"500 rounds\" --dry-run\n";
  command.run = RunPrune;
  return command;
}

}  // namespace diloco
