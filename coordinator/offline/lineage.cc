#include "coordinator/offline/lineage.h"

#include <algorithm>
#include <memory>
#include <optional>
#include <utility>
#include <vector>

#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "common/base/logging.h"
#include "common/base/status_macros.h"
#include "common/io/path.h"
#include "common/io/remove_tree.h"
#include "coordinator/offline/copy.h"
#include "coordinator/offline/in_store/store_archive.h"
#include "coordinator/offline/replay.h"
#include "coordinator/offline/run_archive.h"
#include "coordinator/offline/run_copy.h"
#include "coordinator/offline/run_room.h"
#include "coordinator/offline/salvage.h"
#include "coordinator/remote/inventory.h"
#include "coordinator/remote/sliced_snapshot.h"
#include "coordinator/store/fact_codec.h"
#include "coordinator/store/journal.h"
#include "coordinator/store/state_dir.h"
#include "coordinator/store/unknown_files.h"
#include "coordinator/versions/lineage_id.h"

namespace diloco {
namespace {

absl::Status AppendToJournal(FileSystem* fs, const std::string& state_dir,
                             const std::vector<Fact>& facts,
                             Leadership* store = nullptr) {
  ASSIGN_OR_RETURN(std::unique_ptr<Journal> journal,
                   Journal::Open(fs, state_dir, [](const Journal::Record&) {
                     return absl::OkStatus();
                   }));
  if (store != nullptr) journal = store->Replicate(std::move(journal));
  for (const Fact& fact : facts) {
    const EncodedFact encoded = EncodeFact(fact);
    journal->Append(encoded.type, encoded.payload);
  }
  return journal->Commit();
}

// Appends `records` and `lineage`. That record ends each site's curve of which
// it undoes a part, so the first, best and last surviving losses follow it.
absl::Status AppendLineage(const RunArchive& archive, std::vector<Fact> records,
                           const LineageStarted& lineage,
                           Leadership* store = nullptr) {
  constexpr uint64_t kLastLosses = 3;
  records.emplace_back(lineage);
  ASSIGN_OR_RETURN(RunArchive::SiteCurves curves, archive.ReadSiteCurves());
  for (const auto& [name, worker] : archive.state().workers) {
    if (!worker.validation.has_value()) continue;
    const SiteLosses& before = worker.validation->losses;
    if (before.newest_version <= lineage.version()) continue;
    std::map<uint64_t, double>& curve = curves[name];
    curve.erase(curve.begin(), curve.lower_bound(before.first_version));
    curve.erase(curve.upper_bound(lineage.version()), curve.end());
    double best = kNoLoss;
    for (const auto& [version, loss] : curve) best = std::min(best, loss);
    uint64_t left = curve.size();
    for (const auto& [version, loss] : curve) {
      if (left-- <= kLastLosses || version == before.first_version ||
          loss == best)
        records.emplace_back(SiteEvaluated{name, version, loss, 1});
    }
  }
  return AppendToJournal(archive.fs(), archive.dir(), records, store);
}

// Makes sure that the version has an intact snapshot to continue from.
absl::StatusOr<SnapshotFiles> SnapshotToResume(
    RunArchive& archive, uint32_t fragment, uint64_t version,
    const std::optional<StoreArchive>& stored) {
  if (stored.has_value()) {
    RETURN_IF_ERROR(stored->CheckSnapshot(fragment, version));
    const VersionEntry files = archive.FilesOf(fragment, version);
    return SnapshotFiles{files.theta_image, files.momentum_image};
  }
  ASSIGN_OR_RETURN(const FragmentValues values,
                   ValuesAt(archive, fragment, version));
  // Anew, even where there is one: the version's own may be the one that is
  // damaged.
  return WriteSnapshot(archive.versions(), fragment, version, values);
}

absl::StatusOr<std::optional<StoreArchive>> ReadIfInStore(
    const RunArchive& archive, Bucket* bucket) {
  if (bucket == nullptr) return std::nullopt;
  ASSIGN_OR_RETURN(StoreArchive stored, StoreArchive::Read(archive, *bucket));
  return std::make_optional(std::move(stored));
}

absl::StatusOr<ModelVersion> FindWhole(
    const RunArchive& archive, const std::optional<StoreArchive>& stored,
    const ModelName& name) {
  const Restorable restorable = stored.has_value()
                                    ? stored->Snapshots()
                                    : archive.versions().AllRestorable();
  return FindModel(name, archive.state(),
                   WholeModels(archive.versions(), restorable));
}

absl::Status CheckNoPinAfter(const State& state, uint64_t version) {
  std::vector<uint64_t> pinned;
  for (const KeptModel& kept : state.kept.All()) {
    if (kept.model.version > version && (kept.reasons & kKeptByPin) != 0)
      pinned.push_back(kept.model.version);
  }
  if (pinned.empty()) return absl::OkStatus();
  return absl::FailedPreconditionError(absl::StrCat(
      "the rollback would discard pinned versions (", VersionRanges(pinned),
      "); export or fork them first, and then pass --discard-pins"));
}

// The discarded versions are deleted only at the next start. A rollback leaves
// no room for the run, because it must work on a disk that is nearly full.
absl::Status CheckRoomToRollBack(const RunArchive& archive,
                                 const ModelVersion& model) {
  uint64_t added = 0, replaced = 0;
  for (uint32_t f = 0; f < model.fragments.size(); ++f) {
    const RunCreated::Fragment& first = archive.created().fragments[f];
    const uint64_t bytes = first.theta_image.bytes + first.momentum_image.bytes;
    const std::vector<uint64_t> snapshots = archive.versions().Snapshots(f);
    if (std::ranges::count(snapshots, model.fragments[f]) == 0) {
      added += bytes;
    } else {
      replaced = std::max(replaced, bytes);
    }
  }
  return CheckRoomToWrite(archive.fs(), archive.dir(), added + replaced,
                          RunRoom(), " with fork, or free some space");
}

absl::Status RemoveObjects(Bucket& bucket, const Bucket::Page& keys) {
  constexpr ptrdiff_t kPage = 1000;
  for (auto first = keys.begin(); first != keys.end();) {
    const auto end = first + std::min(kPage, keys.end() - first);
    RETURN_IF_ERROR(bucket.Remove(Bucket::Page(first, end)));
    first = end;
  }
  return absl::OkStatus();
}

// Writes version 0 of a fork into `dir`, or into the store that it mirrors.
absl::StatusOr<SnapshotFiles> WriteForked(FileSystem* fs,
                                          const std::string& dir,
                                          Leadership* store, uint32_t fragment,
                                          const FragmentValues& values) {
  if (store == nullptr) {
    VersionStore forked(fs, dir);
    return WriteSnapshot(forked, fragment, 0, values);
  }
  const int64_t elements = std::ssize(values.theta);
  const auto fill = [&](int64_t first, absl::Span<float> theta) {
    std::copy_n(&values.theta[first], theta.size(), theta.begin());
    return CutOuterState(values.outer_state, elements, first,
                         std::ssize(theta));
  };
  ASSIGN_OR_RETURN(
      const RunCreated::Fragment written,
      WriteFirstSnapshot(*store, fs, dir, fragment, elements, fill));
  return SnapshotFiles{written.theta_image, written.momentum_image};
}

std::string GivenOrNew(const std::string& lineage, const State& state) {
  return lineage.empty() ? NewLineageId(state, Clock::Real()->WallTime())
                         : lineage;
}

// What is dropped of the rounds that are not published, in words.
std::string Dropped(const State& state) {
  uint64_t updates = 0;
  for (const FragmentState& fragment : state.fragments) {
    if (fragment.open.has_value()) updates += fragment.open->committed.size();
    if (fragment.folding.has_value()) {
      updates += fragment.folding->members.size();
    }
  }
  if (updates == 0) return "";
  return absl::StrCat("; ", updates, " accepted ",
                      state.parts > 1 ? "parts" : "updates",
                      " that were not aggregated are dropped");
}

absl::Status CountUndoneSources(const RunArchive& archive,
                                LineageStarted& fact) {
  const auto count = [&fact](const RoundRecord& round) {
    if (round.undone || !round.published.has_value() ||
        !round.closed.has_value() ||
        round.published->version <= fact.fragments[0].version)
      return;
    for (const auto& [source, tokens] : round.closed->sources)
      fact.undone_sources[source] += tokens;
  };
  return archive.ForEachRound(count, /*each_part=*/true);
}

// Completes a record whose fragments are set.
absl::Status CountTokens(const RunArchive& archive, LineageStarted& fact) {
  for (const LineageStarted::Fragment& begin : fact.fragments)
    fact.folded_tokens += begin.folded_tokens;
  fact.folded_tokens /= fact.fragments.size();
  return CountUndoneSources(archive, fact);
}

// Lets the lineage begin at `model`, which may be older than the newest.
absl::Status BeginAt(RunArchive& archive, const ModelVersion& model,
                     const std::optional<StoreArchive>& stored,
                     LineageStarted& fact) {
  const std::vector<uint64_t>& versions = model.fragments;
  for (uint32_t f = 0; f < versions.size(); ++f) {
    ASSIGN_OR_RETURN(const SnapshotFiles image,
                     SnapshotToResume(archive, f, versions[f], stored));
    LineageStarted::Fragment& begin =
        fact.fragments.emplace_back(archive.BeginningAt(f, versions[f]));
    begin.theta_image = image.theta;
    begin.momentum_image = image.momentum;
  }
  fact.round = model.round;
  return CountTokens(archive, fact);
}

// Returns the record of a restore, without its model.
LineageStarted RecordOfRestore(const RunArchive& archive,
                               const std::string& lineage) {
  const State& state = archive.state();
  LineageStarted fact;
  fact.lineage = GivenOrNew(lineage, state);
  fact.reason = absl::StrCat("restored from a backup", Dropped(state));
  fact.progress_floor = state.settings.progress_floor;
  return fact;
}

// Returns whether `dir` has files that the archive's journal does not explain.
bool HasLostItsEnd(const RunArchive& archive, const std::string& dir) {
  return FindUnknownFile(archive.fs(), dir, archive.known_files())
      .value_or(std::nullopt)
      .has_value();
}

// Searches the journal's bytes, because no record after the damage can be read.
bool MentionsRollback(FileSystem* fs, const std::string& dir) {
  return std::ranges::any_of(
      fs->List(dir).value_or(std::vector<std::string>()),
      [&](const std::string& name) {
        return name.ends_with(".log") &&
               absl::StrContains(ReadFile(fs, JoinPath(dir, name)).value_or(""),
                                 "rolled back from version");
      });
}

absl::Status BeginAtLaterModel(const RunArchive& copy,
                               const std::string& damaged,
                               LineageStarted& fact) {
  // The usual archive has forgotten the versions whose files are gone.
  ASSIGN_OR_RETURN(const std::unique_ptr<RunArchive> archive,
                   RunArchive::ReadAllRounds(copy.fs(), copy.dir()));
  ASSIGN_OR_RETURN(LaterModel later, SalvageLaterModel(*archive, damaged));
  const ModelVersion& known = archive->state().newest;
  const ModelVersion model = {
      .version = known.version + later.steps * later.fragments.size(),
      .round = known.IsMidRound() ? 0 : known.round + later.steps};
  absl::StrAppend(&fact.reason, "; salvaged the model of ", model.Name());
  if (later.steps > 0) {
    absl::StrAppend(&fact.reason, ", under the numbers and data positions of ",
                    known.Name(),
                    ", since no trained model up to there is left");
  }
  if (later.steps > 0 && MentionsRollback(copy.fs(), damaged)) {
    absl::StrAppend(
        &fact.reason,
        "; the run was once rolled back, so that round's number may "
        "be wrong, or the model a discarded one: check its loss");
  }
  if (later.outer_state_lag > 0) {
    absl::StrAppend(&fact.reason, "; its outer momentum is up to ",
                    later.outer_state_lag, " rounds older");
  }
  fact.round = model.round;
  fact.fragments = std::move(later.fragments);
  return CountTokens(*archive, fact);
}

// Lets the lineage begin at the newest model of one round that the intact files
// in `archive`, a copy of `damaged`, can rebuild.
absl::Status BeginAtSalvage(RunArchive& archive, const std::string& damaged,
                            LineageStarted& fact) {
  const ModelVersion& newest = archive.state().newest;
  for (const ModelVersion& model : SalvageableModels(archive)) {
    LineageStarted attempt = fact;
    // The initial weights are the last resort.
    if (model.version == 0) {
      const absl::Status later = BeginAtLaterModel(archive, damaged, attempt);
      if (later.ok()) fact = std::move(attempt);
      if (!absl::IsNotFound(later)) return later;
      attempt = fact;
    }
    const absl::Status begun = BeginAt(archive, model, std::nullopt, attempt);
    if (absl::IsResourceExhausted(begun) || absl::IsInternal(begun))
      return begun;
    if (!begun.ok()) continue;
    fact = std::move(attempt);
    absl::StrAppend(&fact.reason, "; salvaged the model of ", model.Name());
    if (model.version < newest.version) {
      absl::StrAppend(&fact.reason, "; the later ones up to ", newest.Name(),
                      " cannot be rebuilt");
      fact.progress_floor = 0;  // The schedule goes back, as in a rollback.
    }
    return absl::OkStatus();
  }
  return BeginAtLaterModel(archive, damaged, fact);
}

}  // namespace

absl::StatusOr<LineageStarted> RollBack(FileSystem* fs,
                                        const std::string& state_dir,
                                        const ModelName& name,
                                        const std::string& lineage,
                                        Leadership* store, bool discard_pins) {
  RETURN_IF_ERROR(CheckMayGoOn(fs, state_dir));
  ASSIGN_OR_RETURN(const std::unique_ptr<FileLock> lock,
                   fs->Lock(JoinPath(state_dir, kLockName)));
  ASSIGN_OR_RETURN(const std::unique_ptr<RunArchive> archive,
                   RunArchive::Read(fs, state_dir));
  Bucket* const bucket = store == nullptr ? nullptr : &store->bucket();
  ASSIGN_OR_RETURN(const auto stored, ReadIfInStore(*archive, bucket));
  if (!stored.has_value() && HasLostItsEnd(*archive, state_dir)) {
    return absl::DataLossError(absl::StrCat(
        "the journal in ", state_dir,
        " ends too early, so no coordinator would start after a rollback; "
        "salvage the run with dilococtl restore --accept-loss"));
  }
  LineageStarted fact;
  fact.lineage = GivenOrNew(lineage, archive->state());
  ASSIGN_OR_RETURN(const ModelVersion model, FindWhole(*archive, stored, name));
  if (!discard_pins)
    RETURN_IF_ERROR(CheckNoPinAfter(archive->state(), model.version));
  if (!stored.has_value())
    RETURN_IF_ERROR(CheckRoomToRollBack(*archive, model));
  RETURN_IF_ERROR(BeginAt(*archive, model, stored, fact));
  fact.reason =
      absl::StrCat("rolled back from version ", ThetaVersion(archive->state()),
                   Dropped(archive->state()));
  // The commit below proves that no successor wrote any of these objects.
  Bucket::Page ahead;
  if (bucket != nullptr) {
    ASSIGN_OR_RETURN(ahead, ListObjectsAhead(*bucket, archive->state()));
  }
  if (!ahead.empty()) {
    absl::StrAppend(&fact.reason, "; the journal had lost its end, and ",
                    ahead.size(), " objects of later rounds are deleted");
  }
  RETURN_IF_ERROR(AppendLineage(*archive, {}, fact, store));
  if (!ahead.empty()) {
    RETURN_IF_ERROR(WithContext(RemoveObjects(*bucket, ahead),
                                "the rollback must be repeated"));
  }
  return fact;
}

absl::StatusOr<LineageStarted> LineageOfRestore(RunArchive& archive,
                                                const std::string& lineage,
                                                Bucket* objects) {
  const State& state = archive.state();
  LineageStarted fact = RecordOfRestore(archive, lineage);
  if (state.newest.version != ThetaVersion(state)) {
    ASSIGN_OR_RETURN(const auto stored, ReadIfInStore(archive, objects));
    LineageStarted whole = fact;
    absl::StrAppend(&whole.reason, "; round ", state.fragments[0].last_round,
                    " was under way and is dropped");
    absl::Status begun =
        FindWhole(archive, stored, state.newest.version).status();
    if (begun.ok()) begun = BeginAt(archive, state.newest, stored, whole);
    if (begun.ok()) return whole;
    if (!absl::IsNotFound(begun) && !absl::IsDataLoss(begun)) return begun;
    absl::StrAppend(&fact.reason,
                    "; it lacks the last whole model, so the run continues "
                    "from the middle of a sync");
  }
  for (uint32_t f = 0; f < state.fragments.size(); ++f) {
    fact.fragments.push_back(
        archive.BeginningAt(f, state.fragments[f].version));
  }
  if (fact.version() == state.newest.version) fact.round = state.newest.round;
  fact.folded_tokens = state.folded_tokens;
  return fact;
}

absl::StatusOr<LineageStarted> RestoreBackup(
    FileSystem* fs, const std::string& backup, const std::string& out,
    const std::string& lineage, bool accept_loss,
    const std::function<void(uint64_t)>& progress, const AccessCopy& access) {
  if (!IsVacant(fs, out)) {
    return absl::AlreadyExistsError(absl::StrCat(
        out,
        " exists; restore writes a new directory: move it away, or give "
        "another name"));
  }
  LineageStarted fact;
  const auto finish = [&](const std::string& dir,
                          const RunCopy& copy) -> absl::Status {
    RETURN_IF_ERROR(access.WriteTo(dir));
    ASSIGN_OR_RETURN(const std::unique_ptr<RunArchive> archive,
                     RunArchive::Read(fs, dir));
    if (!accept_loss) {
      ASSIGN_OR_RETURN(fact, LineageOfRestore(*archive, lineage));
      return AppendToJournal(fs, dir, {fact});
    }
    fact = RecordOfRestore(*archive, lineage);
    if (!copy.damage.ok() || HasLostItsEnd(*archive, backup))
      absl::StrAppend(&fact.reason, "; the journal is lost after record ",
                      copy.records);
    // The lost records may have released these models, such as a former best.
    std::vector<Fact> records;
    for (const KeptModel& kept :
         MissingModels(archive->state(), archive->versions().AllRestorable())) {
      records.emplace_back(KeepChanged{kept.model, 0, kKeptForAnyReason,
                                       "was not among the salvaged files"});
      if (!kept.IsOnlyPeriodic())
        absl::StrAppend(&fact.reason, "; ", kept.Describe(), " is not intact");
    }
    RETURN_IF_ERROR(BeginAtSalvage(*archive, backup, fact));
    return AppendLineage(*archive, std::move(records), fact);
  };
  CopyOptions options;
  options.accept_loss = accept_loss;
  const absl::Status copied =
      CopyRun(fs, backup, out, options, progress, finish).status();
  if (absl::IsDataLoss(copied) && !accept_loss &&
      !absl::StrContains(copied.message(), "--accept-loss")) {
    return absl::DataLossError(absl::StrCat(
        copied.message(),
        "; with --accept-loss, restore takes the newest model that is intact"));
  }
  RETURN_IF_ERROR(copied);
  return fact;
}

absl::StatusOr<ModelVersion> FindWholeModel(FileSystem* fs,
                                            const std::string& state_dir,
                                            const ModelName& name,
                                            Bucket* source) {
  ASSIGN_OR_RETURN(const std::unique_ptr<RunArchive> archive,
                   RunArchive::Read(fs, state_dir));
  ASSIGN_OR_RETURN(const auto stored, ReadIfInStore(*archive, source));
  ASSIGN_OR_RETURN(ModelVersion model, FindWhole(*archive, stored, name));
  const std::string warning =
      MidSyncWarning(model, archive->state(), archive->versions().Models());
  if (!warning.empty()) {
    DILOCO_LOG(WARNING) << warning;
  }
  return model;
}

absl::Status CheckForkIsNew(FileSystem* fs, const std::string& dir) {
  const std::string out = WithoutSlash(dir);
  if (IsVacant(fs, out)) return absl::OkStatus();
  return absl::AlreadyExistsError(
      absl::StrCat(out,
                   " exists; a fork is a new run in a new directory: give "
                   "another state.dir in its run file"));
}

absl::StatusOr<RunCreated> Fork(FileSystem* fs, const std::string& state_dir,
                                uint64_t version, const ForkTarget& target,
                                const std::string& lineage, Bucket* source) {
  const std::string out = WithoutSlash(target.state_dir);
  if (target.store == nullptr) RETURN_IF_ERROR(CheckForkIsNew(fs, out));
  RETURN_IF_ERROR(CheckOutside(fs, out));
  ASSIGN_OR_RETURN(const std::unique_ptr<RunArchive> archive,
                   RunArchive::Read(fs, state_dir));
  if (archive->created().layout_digest != target.layout_digest) {
    return absl::InvalidArgumentError(absl::StrCat(
        "the run file describes another model (layout ",
        target.layout_digest.Short(), ") than the run in ", state_dir, " has (",
        archive->created().layout_digest.Short(),
        "); a fork needs the same model and fragments"));
  }
  ASSIGN_OR_RETURN(const auto stored, ReadIfInStore(*archive, source));
  ASSIGN_OR_RETURN(const ModelVersion model,
                   FindWhole(*archive, stored, version));
  if (target.store == nullptr) {
    uint64_t bytes = 0;
    for (const RunCreated::Fragment& first : archive->created().fragments)
      bytes += first.theta_image.bytes + first.momentum_image.bytes;
    RETURN_IF_ERROR(CheckRoomToWrite(fs, out, bytes, RoomOfRun(*archive)));
  }
  RunCreated created;
  created.run = target.run;
  created.lineage = lineage;
  created.trained_files = target.trained_files;
  created.whole_rounds = target.whole_rounds;
  created.trunk =
      absl::StrCat("version ", version, " of run ", archive->state().run);
  created.settings_digest = target.settings_digest;
  created.layout_digest = target.layout_digest;
  const auto write = [&](const std::string& dir) -> absl::Status {
    const std::vector<uint64_t>& versions = model.fragments;
    for (uint32_t f = 0; f < versions.size(); ++f) {
      ASSIGN_OR_RETURN(FragmentValues values,
                       stored.has_value() ? stored->Values(f, versions[f])
                                          : ValuesAt(*archive, f, versions[f]));
      const OuterStateLayout layout(
          target.optimizer, target.fragments.CodecOf(f, target.codec_down),
          values.theta.size());
      const bool adopted = layout.Adopt(values.outer_state);
      if (!adopted && f == 0) {
        DILOCO_LOG(WARNING) << "outer.rule " << target.optimizer
                            << " cannot use the outer state of " << state_dir
                            << ", and starts from zero";
      }
      ASSIGN_OR_RETURN(const SnapshotFiles image,
                       WriteForked(fs, dir, target.store, f, values));
      const LineageStarted::Fragment trunk =
          archive->BeginningAt(f, versions[f]);
      created.fragments.push_back({trunk.digest, image.theta, image.momentum,
                                   archive->created().fragments[f].tensors,
                                   adopted ? trunk.momentum_length : 0});
    }
    RETURN_IF_ERROR(WriteFileAtomic(fs, JoinPath(dir, kSettingsFile),
                                    target.settings_text));
    if (target.write_inputs) RETURN_IF_ERROR(target.write_inputs(dir));
    RETURN_IF_ERROR(target.access.WriteTo(dir));
    std::vector<Fact> records = {created};
    records.insert(records.end(), target.records.begin(), target.records.end());
    return AppendToJournal(fs, dir, records, target.store);
  };
  if (target.store != nullptr) {
    RETURN_IF_ERROR(write(out));
    return created;
  }
  RemoveLeftBeside(fs, out);
  const std::string partial = NewNameBeside(fs, out);
  absl::Status written = write(partial);
  if (written.ok()) written = fs->Rename(partial, target.state_dir);
  if (written.ok()) written = fs->SyncDir(DirName(target.state_dir));
  if (!written.ok()) {
    RemoveTree(fs, partial);
    return written;
  }
  return created;
}

}  // namespace diloco
