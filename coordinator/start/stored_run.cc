#include "coordinator/start/stored_run.h"

#include <utility>

#include "absl/strings/str_cat.h"
#include "common/base/status_macros.h"
#include "coordinator/runtime/settings.h"
#include "coordinator/store/fact_codec.h"
#include "coordinator/store/journal_summary.h"
#include "coordinator/store/state_dir.h"

namespace diloco {
namespace {

absl::Status ReplayTo(FileSystem* fs, const std::string& dir, uint64_t version,
                      StoredRun& run) {
  const auto visit = [&](const Journal::Record& record) -> absl::Status {
    ASSIGN_OR_RETURN(const Fact fact, DecodeFact(record.type, record.payload));
    RETURN_IF_ERROR(Evolve(run.newest, fact));
    // After a rollback, a version's number is used again.
    if (ThetaVersion(run.newest) == version &&
        (!run.newest.started || std::holds_alternative<VersionPublished>(fact)))
      run.state = run.newest;
    return absl::OkStatus();
  };
  RETURN_IF_ERROR(Journal::Scan(fs, dir, visit).status());
  const uint64_t newest = ThetaVersion(run.newest);
  if (version > newest || run.state.revision == 0) {
    return absl::NotFoundError(absl::StrCat("there is no version ", version,
                                            ": the newest is ", newest));
  }
  SettingsState& settings = run.state.settings;
  if (version == newest) {
    settings = run.newest.settings;
  } else {
    settings.accepted = settings.in_force;
    settings.restart_due = false;
  }
  for (FragmentState& fragment : run.state.fragments) {
    fragment.open.reset();
    fragment.folding.reset();
    fragment.windows.clear();
  }
  return absl::OkStatus();
}

}  // namespace

absl::StatusOr<StoredRun> ReadStoredRun(FileSystem* fs, const std::string& dir,
                                        std::optional<uint64_t> version) {
  StoredRun run;
  if (version.has_value()) {
    RETURN_IF_ERROR(ReplayTo(fs, dir, *version, run));
  } else {
    ASSIGN_OR_RETURN(JournalSummary summary, SummariseWholeJournal(fs, dir));
    run.state = run.newest = std::move(summary.state);
  }
  run.created =
      ParseSettings(ReadFile(fs, JoinPath(dir, kSettingsFile)).value_or(""));
  run.run_file = ParseSettings(SeenRunFile(fs, dir));
  run.stage = StageOf(run.created, run.state);
  return run;
}

SettingValues OverridingValues(const StoredRun& run, const RunConfig& config) {
  SettingValues own = ParseSettings(SettingsText(config));
  SettingValues seen = run.run_file;
  SettingValues values;
  for (const auto& [key, unused] : run.newest.settings.accepted) {
    if (key != "eval.shard" && own[key] == seen[key] &&
        run.stage.values.contains(key))
      values[key] = run.stage.values.at(key);
  }
  return values;
}

Schedule ScheduleWith(const StoredRun& run, const RunConfig& config) {
  return ScheduleOf(ParseSettings(SettingsText(config)), run.state);
}

absl::StatusOr<ScheduleChange> PreviewRollback(const StoredRun& run) {
  LineageStarted lineage;
  lineage.folded_tokens = run.state.folded_tokens;
  for (const FragmentState& fragment : run.state.fragments) {
    lineage.fragments.push_back(
        {fragment.version, fragment.digest, {}, {}, fragment.folded_tokens});
  }
  State after = run.newest;
  RETURN_IF_ERROR(Evolve(after, lineage));
  const RunStage stage = StageOf(run.created, after);
  // The operator may have lowered the rate for this very rollback, but a higher
  // one may be what made it necessary.
  return JudgeChange(run.stage, stage,
                     {.rate = stage.rate() <= run.stage.rate()});
}

}  // namespace diloco
