// The operator of a simulated run: backups, rollbacks, restores, and the
// verdict on a run that has diverged.
#include <algorithm>

#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "common/base/status_macros.h"
#include "common/io/remove_tree.h"
#include "coordinator/offline/in_store/store_backup.h"
#include "coordinator/offline/in_store/store_verify.h"
#include "coordinator/offline/lineage.h"
#include "coordinator/offline/run_copy.h"
#include "coordinator/versions/lineage_id.h"
#include "tests/sim/simulation.h"
#include "worker/update/identity.h"

namespace diloco::sim {
namespace {

std::string BackupDir(size_t backup) { return absl::StrCat("backup-", backup); }

void IgnoreProgress(uint64_t) {}

}  // namespace

bool Simulation::IsOfPastLineage(int worker) {
  if (options_.operations == 0) return false;
  const auto identity =
      LoadIdentity(workers_[static_cast<size_t>(worker)]->fs.get(), kScratch);
  return !identity.ok() || !identity->has_value() ||
         (*identity)->fencing.lineage != oracle_->state().lineage;
}

std::string Simulation::NextLineage() {
  std::string id = NewLineageId(oracle_->state(), world_.WallTime());
  // The id's last bytes are random, and a run must replay exactly.
  return id.replace(id.size() - 4, 4, random_.Bytes(4));
}

bool Simulation::Succeeded(const char* operation, const absl::Status& status) {
  Say("operator", absl::StrCat(operation, ": ", status.ToString()));
  if (status.ok()) return true;
  const bool injected = absl::IsResourceExhausted(status) ||
                        absl::IsUnavailable(status) ||
                        absl::StrContains(status.message(), "planted fault") ||
                        (rotten_ && absl::IsDataLoss(status));
  if (!injected && !absl::StrContains(status.message(), "is no longer kept")) {
    oracle_->Break(absl::StrCat(operation, " fails: ", status.ToString()));
  }
  return false;
}

void Simulation::TakeBackup() {
  const size_t backup = backups_.size();
  const std::string dir = BackupDir(backup);
  RemoveTree(coordinator_fs_.get(), dir);  // A failed backup leaves one.
  const absl::Status status =
      BackUp(coordinator_fs_.get(), state_dir_, dir, IgnoreProgress).status();
  if (!Succeeded("backup", status)) return;
  keys_->BackUp(backup);  // The security files are on the real disk.
  backups_.push_back(std::make_unique<Oracle>(*oracle_));
  ++done_.backups;
}

// A pipelined run goes back by whole rounds or into a sync, as often each.
uint64_t Simulation::VersionToRollBackTo(const Fault& fault) {
  const State& state = oracle_->state();
  const auto back = static_cast<uint64_t>(fault.n - 1) / 2;
  const bool whole = state.parts > 1 && fault.n % 2 == 0;
  const uint64_t newest = whole ? state.newest.version : ThetaVersion(state);
  const uint64_t version =
      newest - std::min(newest, whole ? back / 2 * state.parts : back);
  if (version % state.parts != 0 || !rolled_into_.empty())
    rolled_into_.insert(version / state.parts);
  return version;
}

void Simulation::RollBackRun(const Fault& fault) {
  EndCoordinator(fault.power_cut, fault.keep, fault.lasts);
  // Until the coordinator has started, the oracle does not know the version.
  if (lineage_pending_) return;
  const uint64_t version = VersionToRollBackTo(fault);
  lineage_pending_ = true;
  const auto started =
      RollBack(coordinator_fs_.get(), state_dir_, version, NextLineage(),
               /*store=*/nullptr, /*discard_pins=*/true);
  if (Succeeded("rollback", started.status())) ++done_.rollbacks;
}

void Simulation::Restore(const Fault& fault) {
  if (backups_.empty()) return;
  EndCoordinator(fault.power_cut, fault.keep, fault.lasts);
  const size_t backup = static_cast<size_t>(fault.n) % backups_.size();
  const std::string out = absl::StrCat("restored-", done_.restores);
  RemoveTree(coordinator_fs_.get(), out);  // A failed restore leaves one.
  const auto started = RestoreBackup(coordinator_fs_.get(), BackupDir(backup),
                                     out, NextLineage(),
                                     /*accept_loss=*/false, IgnoreProgress);
  if (!Succeeded("restore", started.status())) return;
  RemoveTree(coordinator_fs_.get(), std::exchange(state_dir_, out));
  lineage_pending_ = true;
  auto restored = std::make_unique<Oracle>(*backups_[backup]);
  restored->TakeStepsOf(*oracle_);
  oracle_ = std::move(restored);
  ++done_.restores;
  if (keys_->Restore(backup)) ++done_.readmitting_restores;
  // The backup may be of a paused run.
  Order(PauseEvent{false, ""}, nullptr);
}

// A tool also loses to a coordinator and to retention, and refuses a gap.
bool Simulation::SucceededInStore(const char* operation,
                                  const absl::Status& status) {
  const bool loses_objects =
      std::ranges::any_of(plan_.faults, [](const Fault& fault) {
        return fault.kind == FaultKind::kLostJournal ||
               fault.kind == FaultKind::kLostSlice ||
               fault.kind == FaultKind::kLostManifest;
      });
  const bool expected = (loses_objects && (absl::IsDataLoss(status) ||
                                           absl::IsNotFound(status))) ||
                        absl::IsAborted(status) || absl::IsCancelled(status) ||
                        absl::IsDeadlineExceeded(status);
  return Succeeded(
      operation, expected ? absl::UnavailableError(status.message()) : status);
}

// The backup runs beside the coordinator, and verifies itself.
void Simulation::BackUpStoreRun() {
  const auto random = [this](size_t n) { return random_.Bytes(n); };
  store_->RunTool(random, [this](Mirror& mirror, Leadership&) {
    absl::Status status =
        BackUpStore(mirror, "backup", IgnoreProgress).status();
    if (!SucceededInStore("backup", status)) return;
    ++done_.backups;
    const auto verdict = VerifyStore(mirror, [&](const Finding& finding) {
      if (finding.kind == Finding::Kind::kProblem)
        status.Update(absl::DataLossError(finding.text));
    });
    SucceededInStore("verify", verdict.ok() ? status : verdict.status());
  });
}

// The tool waits for the leader's silence, and may race its restart.
void Simulation::RollBackStoreRun(const Fault& fault) {
  EndCoordinator(fault.power_cut, fault.keep,
                 fault.lasts + StoreLocation().takeover_after);
  store_->RestoreJournalObject();  // The tool has no cache to take it from.
  const uint64_t version = VersionToRollBackTo(fault);
  const auto roll_back = [this, version](Mirror& mirror, Leadership& store) {
    RETURN_IF_ERROR(store.Acquire({.while_waiting = [](bool active) {
      return active ? absl::AbortedError("a coordinator leads")
                    : absl::OkStatus();
    }}));
    const MirrorOptions& own = mirror.options();
    return RollBack(own.fs, own.dir, version, NextLineage(), &store,
                    /*discard_pins=*/true)
        .status();
  };
  const auto random = [this](size_t n) { return random_.Bytes(n); };
  ++store_rollbacks_;
  store_->RunTool(random, [=, this](Mirror& mirror, Leadership& store) {
    const absl::Status status = roll_back(mirror, store);
    // The oracle learns of another rollback only at the next start.
    if (store_rollbacks_ > 1 &&
        absl::StrContains(status.message(), "there is no version"))
      return;
    if (SucceededInStore("rollback", status)) ++done_.rollbacks;
  });
}

void Simulation::Operate(const Fault& fault) {
  if (oracle_->facts() == 0 || oracle_->state().finished) return;
  // The simulated run has only one store, so a restore becomes a rollback.
  if (store_ != nullptr && fault.kind != FaultKind::kRevoke) {
    return fault.kind == FaultKind::kBackup ? BackUpStoreRun()
                                            : RollBackStoreRun(fault);
  }
  if (fault.kind == FaultKind::kBackup) return TakeBackup();
  if (fault.kind == FaultKind::kRollback) return RollBackRun(fault);
  if (fault.kind == FaultKind::kRestore) return Restore(fault);
  if (!IsServing()) return;
  keys_->Revoke(fault.worker, /*whole_pool=*/fault.n % 3 == 0);
  ++done_.revocations;
}

void Simulation::ReadHealth() {
  server_->coordinator->GetStatus([this](absl::StatusOr<StatusReport> status) {
    if (!status.ok()) return;
    for (const HealthFinding& finding : status->health) {
      if (!finding.worker.empty() || finding.is_advice()) continue;
      if (findings_.insert(finding.kind).second) Say("health", finding.text);
      if (oracle_->diverged()) verdict_ = finding.text;
    }
  });
}

}  // namespace diloco::sim
