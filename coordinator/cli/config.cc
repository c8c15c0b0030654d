// `dilococtl config`: checks and prints a run file without a coordinator, with
// the code that the daemon itself uses.
#include "coordinator/config/config.h"

#include <cstdio>
#include <string>

#include "absl/strings/str_cat.h"
#include "common/base/edit_distance.h"
#include "common/base/status_macros.h"
#include "common/corpus/run_text.h"
#include "common/io/file_system.h"
#include "coordinator/cli/commands.h"
#include "coordinator/cli/config_init.h"
#include "coordinator/cli/run_file.h"
#include "coordinator/config/presets.h"
#include "coordinator/start/check_start.h"
#include "coordinator/start/stored_run.h"
#include "coordinator/store/state_dir.h"

namespace diloco {
namespace {

// A run that exists trains with the values in its journal.
std::string EffectiveConfig(const RunConfig& config) {
  const auto run =
      ReadStoredRun(FileSystem::Posix(), config.state.dir, std::nullopt);
  if (!run.ok() || run->state.run != config.run) {
    const bool may_exist =
        !config.store.url.empty() ||
        FileSystem::Posix()->Exists(JoinPath(config.state.dir, kSettingsFile));
    return (may_exist ? "# No journal of this run was read, so any changes by "
                        "`dilococtl set` are missing.\n"
                      : "") +
           PrintRunConfig(config);
  }
  const SettingValues values = OverridingValues(*run, config);
  const absl::StatusOr<RunConfig> changed = ChangeSettings(config, values);
  std::string schedule = "# schedule: " + run->stage.schedule.text + "\n";
  if (changed.ok()) {
    const std::string edited = ScheduleWith(*run, *changed).text;
    if (edited != run->stage.schedule.text)
      absl::StrAppend(&schedule, "# after a start with --accept: ", edited,
                      "\n");
    return schedule + PrintRunConfig(*changed, values);
  }
  return absl::StrCat(
      schedule,
      "# These are the file's own values. Its edits do not go with "
      "the run's: see `dilococtl set --list`.\n",
      PrintRunConfig(config));
}

absl::Status RunConfigCommand(const Invocation& invocation) {
  if (invocation.json) {
    return absl::InvalidArgumentError(
        "config prints YAML and FILE:LINE:COLUMN messages, not JSON; leave "
        "--json out");
  }
  const std::string& action = invocation.positional[0];
  if (action == "init") return WriteFirstRunFile(invocation);
  for (const FlagSpec& flag : InitFlags()) {
    if (invocation.Has(flag.name))
      return absl::InvalidArgumentError("--" + flag.name +
                                        " is only for config init");
  }
  if (action != "check" && action != "print") {
    const std::string nearest = NearestName(action, {"check", "print", "init"});
    return absl::InvalidArgumentError(absl::StrCat(
        "config ", action, ": expected check, print or init",
        nearest.empty() ? "" : absl::StrCat("; did you mean ", nearest, "?")));
  }
  ASSIGN_OR_RETURN(const LoadedRun loaded,
                   LoadRunFile(invocation.positional[1]));
  for (const std::string& warning : loaded.warnings) {
    std::fprintf(stderr, "%s\n", warning.c_str());
  }
  if (action == "print") {
    std::fputs(EffectiveConfig(loaded.config).c_str(), stdout);
    return absl::OkStatus();
  }
  const auto start = CheckStart(FileSystem::Posix(), loaded.config);
  if (absl::IsDeadlineExceeded(start.status()))
    return WithContext(start.status(), invocation.positional[1]);
  if (!start.ok()) {
    return absl::InvalidArgumentError(
        absl::StrCat(invocation.positional[1], ": ", start.status().message()));
  }
  for (const std::string& warning : *start) {
    std::fprintf(stderr, "%s\n", warning.c_str());
  }
  // The coordinator would start, but its workers would wait for the text.
  if (const auto& text = loaded.config.data.text;
      text != nullptr && !CheckLocalText(FileSystem::Posix(), *text).ok()) {
    return absl::InvalidArgumentError(invocation.positional[1] +
                                      ": data.text is missing or has changed; "
                                      "restore it, or name its new path");
  }
  if (const auto warning =
          WarningOfPasses(invocation.positional[1], loaded.config))
    std::fprintf(stderr, "%s\n", warning->c_str());
  std::printf("%s: good, run %s, settings digest %s\n%s\n",
              invocation.positional[1].c_str(), loaded.config.run.c_str(),
              SettingsDigest(loaded.config).Short().c_str(),
              PresetText(loaded.config).c_str());
  return absl::OkStatus();
}

}  // namespace

CommandSpec ConfigCommand() {
  CommandSpec command;
  command.name = "config";
  command.summary = "check, print or create a run file";
  command.positional = {"check|print|init", "FILE"};
  command.local = true;
  command.flags = InitFlags();
  command.details =
      "check lists errors as FILE:LINE:COLUMN: KEY: MESSAGE and exits with 2\n"
      "if there are any. It also checks the starting weights, or the run in\n"
      "state.dir. print shows the value that the run uses for every key. init\n"
      "writes a run file for a model and a text, or without flags, for the\n"
      "shards in data/.\n";
  command.example =
      "  dilococtl config init run.yaml --model tiny --text corpus.txt\n"
      "  dilococtl config check run.yaml\n"
      "  dilococtl config print run.yaml\n";
  command.run = RunConfigCommand;
  return command;
}

}  // namespace diloco
