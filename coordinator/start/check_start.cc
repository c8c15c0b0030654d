#include "coordinator/start/check_start.h"

#include "absl/strings/str_cat.h"
#include "common/base/status_macros.h"
#include "common/hub/hub.h"
#include "common/io/path.h"
#include "common/model/hf_weights.h"
#include "common/model/tensor_file.h"
#include "common/model/transformers_model.h"
#include "coordinator/runtime/settings.h"
#include "coordinator/start/run_options.h"
#include "coordinator/store/journal_summary.h"
#include "coordinator/store/state_dir.h"

namespace diloco {

absl::StatusOr<std::vector<std::string>> CheckStart(FileSystem* fs,
                                                    const RunConfig& config) {
  const std::string& dir = config.state.dir;
  std::vector<std::string> warnings;
  RETURN_IF_ERROR(CheckMayServe(config));
  ASSIGN_OR_RETURN(const CoordinatorOptions options, OptionsOfRun(fs, config));
  if (fs->Exists(dir)) {
    RETURN_IF_ERROR(WithContext(fs->List(dir).status(), "state.dir"));
  }
  RETURN_IF_ERROR(CheckMayGoOn(fs, dir));
  RETURN_IF_ERROR(config.store.url.empty()
                      ? CheckIsLocal(fs, dir, kNameTheStore)
                      : CheckMayCacheStore(fs, dir));
  // A start that failed leaves a journal, but no snapshot.
  if (config.store.url.empty() ? IsVacant(fs, JoinPath(dir, kImageDir))
                               : !SummariseWholeJournal(fs, dir).ok()) {
    if (config.model_dir.empty()) return warnings;
    if (config.model.named_tensors) {
      RETURN_IF_ERROR(WithContext(
          ReadTensorFileValues(fs, config.model_dir, options.layout, {}),
          "model.from"));
      RETURN_IF_ERROR(
          CheckSeedOfInitialFile(fs, config.model_dir, config.seed));
      return warnings;
    }
    RETURN_IF_ERROR(
        WithContext(FetchHubWeights(fs, config.model_dir), "model.from"));
    RETURN_IF_ERROR(WithContext(
        CheckHfWeights(fs, config.model_dir, config.model, options.layout),
        "model.from"));
    return warnings;
  }
  ASSIGN_OR_RETURN(const JournalSummary run, SummariseWholeJournal(fs, dir));
  std::string created = options.settings_text;
  if (run.state.settings_digest != options.settings_digest) {
    ASSIGN_OR_RETURN(created, ReadFile(fs, JoinPath(dir, kSettingsFile)));
  }
  Settings settings(
      {0, options.policy, options.settings, options.settings_text},
      options.changes);
  if (const absl::Status same = settings.SetCreated(created); !same.ok()) {
    return absl::FailedPreconditionError(
        absl::StrCat(dir, " was made with other run settings: ", same.message(),
                     ". Restore these values, or use another state.dir"));
  }
  const std::string seen = SeenRunFile(fs, dir);
  const absl::Status unedited =
      settings.Recover(run.state, seen, /*accept=*/false).status();
  if (unedited.ok()) return warnings;
  warnings.push_back(absl::StrCat(
      "the coordinator will start only with --accept: ", unedited.message()));
  ASSIGN_OR_RETURN(const SettingValues edits,
                   settings.Recover(run.state, seen, /*accept=*/true));
  ASSIGN_OR_RETURN(const PlannedEdits planned,
                   settings.PlanEdits(run.state, edits));
  if (const std::optional<ScheduleChange>& result = planned.change)
    warnings.insert(warnings.end(), result->warnings.begin(),
                    result->warnings.end());
  return warnings;
}

}  // namespace diloco
