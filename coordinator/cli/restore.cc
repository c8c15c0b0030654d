// `dilococtl restore`: a state directory out of a backup.
#include <cstdio>
#include <memory>
#include <string>

#include "common/base/ids.h"
#include "common/base/status_macros.h"
#include "coordinator/cli/commands.h"
#include "coordinator/cli/lineage_text.h"
#include "coordinator/cli/new_owner.h"
#include "coordinator/cli/progress.h"
#include "coordinator/cli/run_file.h"
#include "coordinator/cli/run_source.h"
#include "coordinator/config/store_config.h"
#include "coordinator/offline/access_copy.h"
#include "coordinator/offline/in_store/store_backup.h"
#include "coordinator/offline/lineage.h"
#include "coordinator/store/journal_summary.h"
#include "coordinator/store/state_dir.h"

namespace diloco {
namespace {

absl::StatusOr<LineageStarted> RestoreToStore(const Invocation& invocation,
                                              const StoreSection& section,
                                              const AccessCopy& access) {
  const std::string& backup = invocation.positional[0];
  if (invocation.Has("accept-loss")) {
    return absl::InvalidArgumentError(
        "--accept-loss does not apply to a run in a store; use dilococtl "
        "rollback");
  }
  if (!IsStoreBackup(FileSystem::Posix(), backup)) {
    return absl::FailedPreconditionError(
        backup +
        " is not a backup of a run in a store; restore that of a local run "
        "with --out DIR, and move it into a store with dilococtl fork");
  }
  const std::string run_file = invocation.Get("config");
  ASSIGN_OR_RETURN(const LoadedRun loaded, LoadRunFile(run_file, {backup}));
  ASSIGN_OR_RETURN(const JournalSummary run,
                   SummariseWholeJournal(FileSystem::Posix(), backup));
  RETURN_IF_ERROR(
      CheckSameModel(run_file, loaded.config, backup, run.state.layout_digest));
  ASSIGN_OR_RETURN(
      const std::unique_ptr<StoreRun> store,
      StoreRun::Open(section.store, section.state_dir, section.run));
  const CopyProgress progress;
  return RestoreIntoStore(
      backup, *store, [&store] { return store->LeadIfIdle(); },
      /*lineage=*/"", progress.callback(), access);
}

absl::StatusOr<LineageStarted> RestoreToDirectory(const Invocation& invocation,
                                                  const std::string& out,
                                                  const AccessCopy& access) {
  const CopyProgress progress;
  return RestoreBackup(FileSystem::Posix(), invocation.positional[0], out,
                       /*lineage=*/"", invocation.Has("accept-loss"),
                       progress.callback(), access);
}

absl::StatusOr<AccessCopy> AccessOfRestore(const Invocation& invocation) {
  AccessCopy::Source source;
  source.dir = source.recovery_key_dir = invocation.positional[0];
  source.keep_recovery_key = true;
  source.confirmed = invocation.GetAll("confirm");
  for (const std::string& name : source.confirmed)
    RETURN_IF_ERROR(ValidateName("--confirm", name));
  std::unique_ptr<RunSource> old_run;
  if (const std::string path = invocation.Get("access-from"); !path.empty()) {
    source.current = source.recovery_key_dir = path;
    // A store's cache is read as it is, because the store may be lost.
    if (!FileSystem::Posix()->List(path).ok()) {
      ASSIGN_OR_RETURN(old_run, RunSource::Open(path, RunSource::kSecrets));
      source.current = old_run->dir();
      source.recovery_key_dir = old_run->state_dir();
    }
  }
  ASSIGN_OR_RETURN(AccessCopy access, AccessCopy::Read(source));
  if (!access.locks_out_operators()) return access;
  return absl::FailedPreconditionError(
      "a backup does not know later revocations, and this run cannot issue "
      "credentials to its operator; pass --confirm with the name of an "
      "operator whose certificate you have not revoked, or --access-from with "
      "the old state directory");
}

absl::Status RunRestore(const Invocation& invocation) {
  StoreSection target;
  target.state_dir = invocation.Get("out");
  if (target.state_dir.empty() != invocation.Has("config")) {
    return absl::InvalidArgumentError(
        "restore needs --out DIR, the state.dir of the run file, which must "
        "not exist yet; or else --config FILE, the run file");
  }
  if (invocation.Has("config")) {
    ASSIGN_OR_RETURN(target, ReadStoreSection(FileSystem::Posix(),
                                              invocation.Get("config")));
  }
  const std::string& out = target.state_dir;
  ASSIGN_OR_RETURN(const AccessCopy access, AccessOfRestore(invocation));
  const NewOwner owner(out);
  ASSIGN_OR_RETURN(const LineageStarted fact,
                   target.store.url.empty()
                       ? RestoreToDirectory(invocation, out, access)
                       : RestoreToStore(invocation, target, access));
  RETURN_IF_ERROR(owner.Apply());
  PrintLineage(invocation, target.store.url.empty() ? out : target.store.url,
               fact);
  std::fputs(
      "Settings, evictions and data positions are those of the backup.\n",
      stderr);
  std::fputs(access.Advice(out).c_str(), stderr);
  return absl::OkStatus();
}

}  // namespace

CommandSpec RestoreCommand() {
  CommandSpec command;
  command.name = "restore";
  command.summary = "restore a run from a backup";
  command.positional = {"BACKUP"};
  command.flags = {
      {"out", "DIR", "output directory; new or empty"},
      {"config", "FILE", "restore to this run file's store or state.dir"},
      {"access-from", "DIR", "take keys and revocations from the old state"},
      {"confirm", "NAME", "with `tls: files`: admit this operator at once",
       true},
      {"accept-loss", "", "drop the journal from the first damage onwards"}};
  command.details =
      "Stop the old coordinator first. The run gets a new lineage, so workers\n"
      "discard their state and download the model again. Updates of an open\n"
      "round are dropped.\n"
      "\n"
      "With TLS, give the run's last state directory, or the run file of its\n"
      "store, as --access-from. If both are lost, set DILOCO_RECOVERY_KEY.\n"
      "The sites then wait for dilococtl confirm. Without the recovery key,\n"
      "the run gets a new CA, and every site needs a new invitation.\n"
      "\n"
      "A run in a store needs --config, with an empty prefix in store.url and\n"
      "an empty state.dir. After an interruption, repeat the command.\n"
      "\n"
      "With --accept-loss, BACKUP may be a state directory with a damaged or\n"
      "incomplete journal, or with damaged files. The run resumes from the\n"
      "newest whole round that can be rebuilt up to the damage, or else from\n"
      "the round of the newest snapshot. The command prints that round.\n";
  command.example =
      "  dilococtl restore /backup/state-monday --out state\n"
      "  dilococtl restore /backup/store-monday --config run.yaml\n";
  command.run = RunRestore;
  return command;
}

}  // namespace diloco
