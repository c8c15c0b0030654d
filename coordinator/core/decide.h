// The parts of Decide: one overload per event, then what has become due. Each
// works on the draft of the decision. Only machine.cc uses it.
#ifndef COORDINATOR_CORE_DECIDE_H_
#define COORDINATOR_CORE_DECIDE_H_

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "coordinator/core/draft.h"

namespace diloco {

// decide_membership.cc
absl::Status OnEvent(Draft& draft, const JoinEvent& event);
absl::Status OnEvent(Draft& draft, const BeatEvent& event);
absl::Status OnEvent(Draft& draft, const LeaveEvent& event);
void LoseSilentWorkers(Draft& draft);
// A lost worker was heard of: it is active again, unless another worker has
// taken its data. That is FAILED_PRECONDITION.
absl::Status TakeBack(Draft& draft, const std::string& worker);

// decide_probe.cc
absl::Status OnEvent(Draft& draft, const ProbeEvent& event);

// decide_upload.cc
absl::Status OnEvent(Draft& draft, const UpdateVerifiedEvent& event);
absl::Status OnEvent(Draft& draft, const UpdateUnusableEvent& event);
void SayRefused(Draft& draft, const UpdateRefused& refused);

// decide_round.cc
absl::Status OnEvent(Draft& draft, const FoldDoneEvent& event);
absl::Status OnEvent(Draft& draft, const SnapshotDoneEvent& event);
void SayClosed(Draft& draft, const RoundContext& round,
               const RoundClosed& closed);
void WarnOfCuts(Draft& draft, const RoundContext& round,
                const RoundClosed& closed);
void CloseDueRounds(Draft& draft);
void OpenDueRounds(Draft& draft);
// Leases in mid-round, for workers that the round was opened without.
void LeaseLateWorkers(Draft& draft);

// decide_parts.cc
// Gives later parts the leases that a crash has cut from the journal.
void RepairParts(Draft& draft);
void Withdraw(Draft& draft, const std::string& worker, const char* cause);
// Withdraws the parts of workers that cannot send the rest, which lets those
// workers begin the round again.
void WithdrawLostUpdates(Draft& draft, const RoundContext& round);
void RefuseAllParts(Draft& draft, UpdateRefused refused);
// Turns the close of a whole round into that of its first part, and takes all
// parts of other workers out of the round.
void PrepareRelease(Draft& draft, const RoundContext& round,
                    RoundClosed& closed);
void CloseDueParts(Draft& draft);
// Refuses a member's part that is not the one on which the round was released.
std::optional<UpdateRefused> CheckAgainstOffer(
    const Policy& policy, const State& state, const UpdateVerifiedEvent& event);

// decide_data.cc
// The training files of the run that a joiner holds. FAILED_PRECONDITION: none.
absl::StatusOr<std::vector<uint32_t>> FilesHeld(const Policy& policy,
                                                const JoinEvent& event);
// What workers will draw under their leases.
void LeaseDueData(Draft& draft);

// decide_eval.cc
absl::Status OnEvent(Draft& draft, const EvalReportEvent& event);
void AdvanceEval(Draft& draft);
void FinishRunWhenDone(Draft& draft);

// decide_guard.cc
void GuardRun(Draft& draft);
void PauseIfAllAreRefused(Draft& draft);

// decide_admin.cc
absl::Status OnEvent(Draft& draft, const PauseEvent& event);
absl::Status OnEvent(Draft& draft, const StopEvent& event);
absl::Status OnEvent(Draft& draft, const DrainEvent& event);
absl::Status OnEvent(Draft& draft, const EvictEvent& event);
absl::Status OnEvent(Draft& draft, const SettingsEvent& event);
absl::Status OnEvent(Draft& draft, const KeepEvent& event);

inline absl::Status OnEvent(Draft&, const TickEvent&) {
  return absl::OkStatus();
}

}  // namespace diloco

#endif  // COORDINATOR_CORE_DECIDE_H_
