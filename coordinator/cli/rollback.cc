// `dilococtl rollback`: an earlier version of a run becomes its newest.
#include <cstdio>
#include <string>

#include "absl/strings/str_cat.h"
#include "common/base/ids.h"
#include "common/base/status_macros.h"
#include "coordinator/cli/commands.h"
#include "coordinator/cli/lineage_text.h"
#include "coordinator/cli/message_json.h"
#include "coordinator/cli/model_name.h"
#include "coordinator/cli/run_source.h"
#include "coordinator/cli/schedule_text.h"
#include "coordinator/offline/lineage.h"
#include "coordinator/start/stored_run.h"

namespace diloco {
namespace {

absl::StatusOr<ScheduleChange> ScheduleAfter(const RunSource& source,
                                             const ModelName& name) {
  FileSystem* const fs = FileSystem::Posix();
  ASSIGN_OR_RETURN(const ModelVersion model,
                   FindWholeModel(fs, source.dir(), name, source.bucket()));
  ASSIGN_OR_RETURN(const StoredRun run,
                   ReadStoredRun(fs, source.dir(), model.version));
  return PreviewRollback(run);
}

void PrintDryRun(const Invocation& invocation, const ScheduleChange& change) {
  if (invocation.json) {
    nlohmann::ordered_json json;
    AddSchedule(change, json);
    std::printf("%s\n", JsonLine(json).c_str());
    return;
  }
  PrintSchedule(change.schedule.text, change.warnings);
  std::printf("dry run: nothing was changed\n");
}

absl::Status RunRollback(const Invocation& invocation) {
  if (!invocation.Has("to")) {
    return absl::InvalidArgumentError(
        "rollback needs --to VERSION; dilococtl inspect lists the kept ones");
  }
  ASSIGN_OR_RETURN(const ModelName name,
                   ParseModelName("--to", invocation.Get("to")));
  ASSIGN_OR_RETURN(const auto source, RunSource::Open(invocation.positional[0],
                                                      RunSource::kObjects));
  // RollBack has its own errors for whatever makes this fail.
  const absl::StatusOr<ScheduleChange> change = ScheduleAfter(*source, name);
  if (invocation.Has("dry-run")) {
    if (change.ok()) PrintDryRun(invocation, *change);
    return change.status();
  }
  StoreRun* const store = source->store();
  if (store != nullptr) RETURN_IF_ERROR(store->LeadIfIdle());
  ASSIGN_OR_RETURN(
      const LineageStarted fact,
      RollBack(FileSystem::Posix(), source->dir(), name, /*lineage=*/"",
               store == nullptr ? nullptr : store->leadership.get(),
               invocation.Has("discard-pins")));
  if (change.ok() && !invocation.json)
    PrintSchedule(change->schedule.text, change->warnings);
  PrintLineage(invocation, invocation.positional[0], fact,
               change.ok() ? &*change : nullptr);
  if (!invocation.json) {
    std::printf(
        "the versions after %llu are discarded permanently once the run "
        "continues\n"
        "settings, enrolments and evictions stay as they are now; see "
        "dilococtl set --list\n",
        static_cast<unsigned long long>(fact.version()));
  }
  return absl::OkStatus();
}

}  // namespace

CommandSpec RollbackCommand() {
  CommandSpec command;
  command.name = "rollback";
  command.summary = "return a run to an earlier version";
  command.positional = {"[DIR]"};
  command.flags = {
      {"to", "VERSION", "version to resume from (required)"},
      {"discard-pins", "", "also discard later versions that are pinned"},
      {"dry-run", "", kDryRunHelp}};
  command.details =
      "Stop the coordinator first. Later versions are discarded permanently,\n"
      "so take a backup or use fork if you may need them.\n"
      "\n"
      "Rebuilds the global model and outer state of that version. The run\n"
      "gets a new lineage, so workers discard their state and download the\n"
      "model again. A finished run resumes if train.tokens allows.\n";
  command.details += kModelNameHelp;
  command.details += kRunSourceHelp;
  command.example = "  dilococtl rollback state --to 32\n";
  command.run = RunRollback;
  return command;
}

}  // namespace diloco
