#include "coordinator/runtime/fence.h"

#include <algorithm>

#include "absl/strings/str_cat.h"
#include "common/base/cause.h"
#include "common/base/ids.h"
#include "common/base/logging.h"
#include "common/protocol/lineage.h"
#include "common/security/boot_nonce.h"
#include "coordinator/store/state_dir.h"
#include "coordinator/versions/lineage_id.h"

namespace diloco {

bool Fence::IsPast(const std::string& lineage) const {
  return std::count(past_lineages_.begin(), past_lineages_.end(), lineage) >
             0 ||
         AreRelatedRuns(lineage, fencing_.lineage) ||
         (!past_lineages_.empty() &&
          IsEarlierLineage(lineage, fencing_.lineage));
}

absl::Status Fence::Check(const Fencing& fencing) {
  if (superseded_) {
    return absl::FailedPreconditionError(
        "a newer coordinator has taken over this run, so this one is stopping");
  }
  if (fencing.lineage.empty()) return absl::OkStatus();
  if (IsPast(fencing.lineage)) {
    return absl::UnauthenticatedError(
        absl::StrCat("the run continues in lineage ", ToHex(fencing_.lineage),
                     " after a rollback, a fork or a restored backup, the "
                     "caller belongs to ",
                     ToHex(fencing.lineage), ": join again"));
  }
  if (fencing.lineage != fencing_.lineage) {
    // A leader that was paused may wake after a rollback of its store.
    if (options_.store != nullptr &&
        AreOfOneRun(fencing.lineage, fencing_.lineage)) {
      return Superseded("the caller belongs to a later lineage");
    }
    return WithCause(Cause::kOtherRun,
                     absl::FailedPreconditionError(absl::StrCat(
                         "this coordinator serves lineage ",
                         ToHex(fencing_.lineage), " of run \"", options_.run,
                         "\", the caller belongs to ", ToHex(fencing.lineage),
                         ", which is another run. Check the address. To join "
                         "this run, a worker "
                         "needs a new token with TLS, and another `scratch`")));
  }
  if (fencing.epoch >= fencing_.epoch && fencing != fencing_ &&
      !HasSignedBootNonce(fencing, options_.fencing_key)) {
    return absl::FailedPreconditionError(absl::StrCat(
        "the caller reports another coordinator at epoch ", fencing.epoch,
        ", but not one with this run's security/fencing.key; if there is none, "
        "delete identity.json in the worker's scratch directory"));
  }
  if (fencing.epoch > fencing_.epoch) {
    return Superseded(absl::StrCat(
        "the caller has seen epoch ", fencing.epoch,
        " of this run, this coordinator is at epoch ", fencing_.epoch,
        ": the state directory was copied, or an older copy of it was put "
        "back"));
  }
  if (fencing.epoch == fencing_.epoch &&
      fencing.boot_nonce != fencing_.boot_nonce) {
    return Superseded(
        absl::StrCat("two coordinators serve epoch ", fencing.epoch,
                     " of this run: the state directory was copied"));
  }
  return absl::OkStatus();
}

absl::Status Fence::Superseded(const std::string& why) {
  if (options_.store != nullptr) {
    // The store's journal decides who leads, and the caller may soon find out.
    return absl::UnavailableError(
        "a newer coordinator has taken over this run");
  }
  if (!superseded_.exchange(true)) {
    DILOCO_LOG(ERROR)
        << "stopping: a newer coordinator has taken over this run (" << why
        << "). Use its state directory or, if that is lost, run dilococtl "
           "restore "
        << options_.state_dir;
    const std::string mark = JoinPath(options_.state_dir, kSupersededMark);
    const absl::Status marked =
        WriteFileAtomic(options_.fs, mark, absl::StrCat(why, "\n"));
    if (!marked.ok()) {
      DILOCO_LOG(ERROR) << mark << ": " << marked.message();
    }
    if (options_.on_superseded) options_.on_superseded();
  }
  return absl::FailedPreconditionError(absl::StrCat(why, "; it stops"));
}

}  // namespace diloco
