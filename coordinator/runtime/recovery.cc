#include "coordinator/runtime/recovery.h"

#include <functional>
#include <map>
#include <utility>

#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "common/base/log_output.h"
#include "common/base/logging.h"
#include "common/base/status_macros.h"
#include "common/security/boot_nonce.h"
#include "coordinator/remote/inventory.h"
#include "coordinator/remote/leadership.h"
#include "coordinator/runtime/status_board.h"
#include "coordinator/store/deletion_marks.h"
#include "coordinator/store/fact_codec.h"
#include "coordinator/store/journal_summary.h"
#include "coordinator/store/state_dir.h"
#include "coordinator/store/unknown_files.h"

namespace diloco {
namespace {

// What is acknowledged or published and cannot be read any more.
absl::Status AskForBackup(const absl::Status& status) {
  if (status.ok() || absl::IsResourceExhausted(status) ||
      absl::StrContains(status.message(), "backup")) {
    return status;
  }
  // Permissions, a read-only disk: nothing is lost.
  if (absl::IsInternal(status)) {
    return absl::Status(
        status.code(),
        absl::StrCat(status.message(),
                     "; the coordinator must be able to read and write all of "
                     "its state directory"));
  }
  return absl::Status(
      status.code(),
      absl::StrCat(status.message(),
                   "; put that file back from a backup of the state directory "
                   "and start again: the run cannot continue without it"));
}

class Recovery {
 public:
  explicit Recovery(RunContext& run) : run_(run), options_(run.options) {}

  absl::StatusOr<Recovered> Run();

 private:
  absl::Status ReplayJournal();
  absl::Status CheckRun(const State& state);
  // Files that the journal cannot have led to show that it has lost its end, or
  // all of it.
  absl::Status CheckNotLost(bool fresh) const;
  absl::Status CreateRun();
  absl::Status ResumeRun();
  // What was edited in the run file and is to be applied.
  absl::StatusOr<std::optional<SettingsEvent>> RecoverSettings(
      const State& state);
  absl::Status AggregateClosedRounds();
  absl::Status StartEpoch();
  void Append(const Fact& fact);
  // Repeats `attempt` while the disk has no room for it.
  absl::Status AsSpaceAllows(const std::function<absl::Status()>& attempt);

  RunContext& run_;
  const CoordinatorOptions& options_;
  std::map<uint32_t, KnownFiles> known_files_;  // By fragment.
  Recovered out_;
};

absl::StatusOr<Recovered> Recovery::Run() {
  RETURN_IF_ERROR(ReplayJournal());
  const bool fresh = out_.journal->last_sequence() == 0;
  RETURN_IF_ERROR(CheckNotLost(fresh));
  RETURN_IF_ERROR(fresh ? CreateRun() : ResumeRun());
  // In a store that is left to the aggregators, which need the coordinator.
  if (options_.store == nullptr)
    RETURN_IF_ERROR(AskForBackup(AggregateClosedRounds()));
  RETURN_IF_ERROR(StartEpoch());
  const State& state = out_.state;
  if (fresh) return std::move(out_);
  DILOCO_LOG(INFO) << "recovered run=" << state.run
                   << " round=" << state.fragments[0].last_round
                   << " version=" << ThetaVersion(state) << " started_in="
                   << absl::FormatDuration(
                          absl::Trunc(options_.clock->Now() - run_.started_at,
                                      absl::Milliseconds(1)))
                   << kLogDetails << "epoch=" << state.epoch;
  if (state.finished) {
    DILOCO_LOG(INFO) << "the run has finished (" << state.finish_reason
                     << "); it is served for status and export run="
                     << state.run;
  }
  return std::move(out_);
}

absl::Status Recovery::ReplayJournal() {
  State& state = out_.state;
  ASSIGN_OR_RETURN(
      JournalSummary summary,
      SummariseJournal(options_.fs, options_.state_dir, run_.versions));
  for (const Fact& fact : summary.facts) {
    if (std::holds_alternative<RunCreated>(fact)) {
      RETURN_IF_ERROR(Evolve(state, fact));
      RETURN_IF_ERROR(CheckRun(state));
    }
    run_.versions.Learn(fact);
  }
  state = std::move(summary.state);
  out_.joiner = RoundJoiner(state);
  known_files_ = std::move(summary.known_files);
  out_.open_segment = summary.end.segment;
  absl::Status refused;
  const auto apply = [&](const Journal::Record& record) -> absl::Status {
    ASSIGN_OR_RETURN(const Fact fact, DecodeFact(record.type, record.payload));
    RETURN_IF_ERROR(Evolve(state, fact));
    // Refuse another run's directory before any of its files is touched.
    if (record.sequence == 1) refused = CheckRun(state);
    RETURN_IF_ERROR(refused);
    run_.versions.Learn(fact);
    LearnKnownFiles(fact, known_files_);
    for (const Fact& whole : out_.joiner.Add(fact)) out_.health.Learn(whole);
    if (const auto* update = std::get_if<UpdateRefused>(&fact))
      run_.pruner.KeepEvidence(*update);
    out_.events.Add(ReplayedEvent(options_, run_.settings, state, fact));
    return absl::OkStatus();
  };
  absl::StatusOr<std::unique_ptr<Journal>> journal =
      Journal::Open(options_.fs, options_.state_dir, apply,
                    options_.journal_segment_bytes, summary.end);
  // Nothing is wrong with the record that the journal's error would name.
  RETURN_IF_ERROR(refused);
  ASSIGN_OR_RETURN(out_.journal, std::move(journal));
  if (options_.store != nullptr)
    out_.journal = options_.store->Replicate(std::move(out_.journal));
  return absl::OkStatus();
}

absl::Status Recovery::CheckRun(const State& state) {
  if (state.run != options_.run) {
    return absl::FailedPreconditionError(
        absl::StrCat(options_.state_dir, " holds the run \"", state.run,
                     "\", the run file names \"", options_.run,
                     "\": point state.dir to another directory"));
  }
  const std::string path = JoinPath(options_.state_dir, kSettingsFile);
  const absl::StatusOr<std::string> kept = ReadFile(options_.fs, path);
  const bool good = kept.ok() && Sha256(*kept) == state.settings_digest;
  absl::Status settings;
  if (good) {
    settings = run_.settings.SetCreated(*kept);
  } else if (state.settings_digest == options_.settings_digest) {
    // The run file still says the same.
    if (!kept.ok() || *kept != options_.settings_text) {
      const absl::Status written =
          WriteFileAtomic(options_.fs, path, options_.settings_text);
      DILOCO_LOG(WARNING) << path << " was missing or damaged and is "
                          << (written.ok() ? "rewritten" : written.ToString());
    }
    settings = run_.settings.SetCreated(options_.settings_text);
  } else {
    settings = absl::FailedPreconditionError(absl::StrCat(
        "their digest is ", state.settings_digest.Short(),
        ", the run file gives ", options_.settings_digest.Short(), ", and ",
        path, " is missing or damaged: put it back from a backup"));
  }
  if (settings.ok()) return settings;
  return absl::FailedPreconditionError(absl::StrCat(
      options_.state_dir,
      " was made with other run settings: ", settings.message(),
      ". Give the run file the values of the state directory, also for keys "
      "that it does not name, or start a new run in another state.dir"));
}

absl::StatusOr<std::optional<SettingsEvent>> Recovery::RecoverSettings(
    const State& state) {
  out_.seen_run_file = SeenRunFile(options_.fs, options_.state_dir);
  const absl::StatusOr<SettingValues> edits =
      run_.settings.Recover(state, out_.seen_run_file, options_.accept_edits);
  if (edits.ok()) {
    if (edits->empty()) return std::nullopt;
    ASSIGN_OR_RETURN(const PlannedEdits planned,
                     run_.settings.PlanEdits(state, *edits));
    if (planned.change.has_value()) {
      DILOCO_LOG(INFO) << "schedule: " << planned.change->schedule.text;
      for (const std::string& warning : planned.change->warnings)
        DILOCO_LOG(WARNING) << warning;
    }
    return planned.event;
  }
  return absl::FailedPreconditionError(
      absl::StrCat("the run file was edited and differs from the settings in ",
                   options_.state_dir, ": ", edits.status().message(),
                   ". Start with --accept to apply these changes, or undo them "
                   "in the run file"));
}

absl::Status Recovery::CheckNotLost(bool fresh) const {
  if (Leadership* const store = options_.store) {
    return store->Patiently([&] {
      return CheckRunCanContinue(store->bucket(), out_.state, run_.versions,
                                 options_.layout, options_.threads);
    });
  }
  ASSIGN_OR_RETURN(
      const std::optional<std::string> unknown,
      FindUnknownFile(options_.fs, options_.state_dir, known_files_));
  if (!unknown.has_value()) return absl::OkStatus();
  return absl::DataLossError(absl::StrCat(
      *unknown, " is there, but ",
      fresh ? absl::StrCat(SegmentName(1), " is missing or empty")
            : "the journal ends too early: its newest records or its newest "
              "file are missing",
      ": restore the journal from a backup",
      fresh ? ", or point state.dir to another directory to start a new run"
            : ", or make a state directory of what is left with dilococtl "
              "restore --accept-loss"));
}

absl::Status Recovery::CreateRun() {
  DILOCO_LOG(INFO) << "new run run=" << options_.run
                   << " parameters=" << options_.layout.parameters
                   << " state=" << options_.state_dir;
  RETURN_IF_ERROR(run_.settings.SetCreated(options_.settings_text));
  out_.seen_run_file = options_.settings_text;
  RETURN_IF_ERROR(WriteFileAtomic(options_.fs,
                                  JoinPath(options_.state_dir, kSettingsFile),
                                  options_.settings_text));
  ASSIGN_OR_RETURN(RunCreated created,
                   run_.aggregator->CreateRun(options_.initial_theta));
  created.run = options_.run;
  created.lineage = options_.random_bytes(16);
  created.settings_digest = options_.settings_digest;
  created.layout_digest = options_.layout.ComputeDigest();
  created.whole_rounds = options_.policy.whole_rounds;
  Append(created);
  return absl::OkStatus();
}

absl::Status Recovery::ResumeRun() {
  ASSIGN_OR_RETURN(out_.edits, RecoverSettings(out_.state));
  run_.pruner.RemoveLeftovers(out_.state);
  for (uint32_t f = 0; f < out_.state.fragments.size(); ++f) {
    // No room is made here: what is old is known only once all is restored.
    RETURN_IF_ERROR(AskForBackup(AsSpaceAllows([&] {
      return run_.aggregator->Restore(f, out_.state.fragments[f].version);
    })));
    // The last process may have ended between a version and its snapshot.
    const absl::StatusOr<std::optional<SnapshotWritten>> written =
        run_.aggregator->WriteDueSnapshot(f);
    if (absl::IsResourceExhausted(written.status())) continue;
    RETURN_IF_ERROR(written.status());
    if (written->has_value()) Append(**written);
  }
  run_.metrics.images_passed_over->Increment(
      static_cast<double>(run_.aggregator->snapshots_skipped()));
  return absl::OkStatus();
}

// A step that cannot be made must show before anything is served.
absl::Status Recovery::AggregateClosedRounds() {
  for (uint32_t f = 0; f < out_.state.fragments.size(); ++f) {
    const std::optional<FoldOrder> order = PendingFold(out_.state, f);
    if (!order.has_value()) continue;
    const absl::StatusOr<VersionPublished> version =
        run_.aggregator->Step(*order);
    // The StepQueue will wait for space, while the status says why.
    if (absl::IsResourceExhausted(version.status())) continue;
    RETURN_IF_ERROR(version.status());
    out_.made.push_back(*version);
  }
  return absl::OkStatus();
}

// Nothing may be served before the epoch is durable.
absl::Status Recovery::StartEpoch() {
  EpochStarted started;
  started.epoch = out_.state.epoch + 1;
  started.boot_nonce = SignedBootNonce(
      {out_.state.lineage, started.epoch, options_.random_bytes(8)},
      options_.fencing_key);
  const ModelConfig& model = options_.settings.model;
  started.vocab = model.HasOwnLoop() ? 0 : model.vocab;
  started.expected_workers = options_.policy.expected_workers;
  started.keep_every = KeepEvery(options_);
  started.keep_free_bytes = options_.keep_free_bytes;
  started.keep_last = static_cast<uint64_t>(options_.keep_images);
  const auto adopt = [this]() -> absl::Status {
    ASSIGN_OR_RETURN(const auto changes, run_.keeper.Adopt(out_.state));
    for (const KeepChanged& change : changes) Append(change);
    return absl::OkStatus();
  };
  RETURN_IF_ERROR(options_.store == nullptr ? adopt()
                                            : options_.store->Patiently(adopt));
  Append(started);
  run_.keeper.Follow(out_.state.kept);
  const DeletionMarks marks(options_.fs, options_.state_dir);
  const std::vector<KeptModel> deleted = marks.Among(out_.state.kept.All());
  marks.RemoveAllBut(deleted);
  for (const KeptModel& kept : deleted)
    run_.keeper.Forget(kept, "was pruned, or left out of a backup");
  return AsSpaceAllows([&] {
    absl::Status status = out_.journal->Commit();
    if (absl::IsResourceExhausted(status))
      run_.pruner.MakeRoom(run_.StepBytes() + options_.keep_free_bytes);
    return status;
  });
}

void Recovery::Append(const Fact& fact) {
  const EncodedFact encoded = EncodeFact(fact);
  const uint64_t sequence = out_.journal->Append(encoded.type, encoded.payload);
  const absl::Status evolved = Evolve(out_.state, fact);
  DILOCO_CHECK(evolved.ok()) << evolved.message();
  run_.versions.Learn(fact);
  out_.joiner.Add(fact);
  out_.events.Add({sequence, options_.clock->WallTime(), fact, std::nullopt});
}

absl::Status Recovery::AsSpaceAllows(
    const std::function<absl::Status()>& attempt) {
  bool waited = false;
  while (true) {
    absl::Status status = attempt();
    if (waited && status.ok()) {
      DILOCO_LOG(INFO) << "disk space is available; starting";
    }
    if (!absl::IsResourceExhausted(status) ||
        options_.wait_for_space == nullptr) {
      return status;
    }
    const std::string why =
        absl::StrCat("the start waits for disk space: ", status.message());
    if (!waited) {
      DILOCO_LOG(ERROR) << why
                        << " hint=\"nothing is lost; the coordinator starts "
                           "serving once there is room\"";
    }
    waited = true;
    if (!options_.wait_for_space(why)) return status;
  }
}

}  // namespace

absl::StatusOr<Recovered> Recover(RunContext& run) {
  return Recovery(run).Run();
}

}  // namespace diloco
