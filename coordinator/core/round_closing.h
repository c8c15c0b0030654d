// Decides whether an open round waits, is aggregated, is void or is extended.
#ifndef COORDINATOR_CORE_ROUND_CLOSING_H_
#define COORDINATOR_CORE_ROUND_CLOSING_H_

#include <string>
#include <vector>

#include "coordinator/core/round_rules.h"
#include "coordinator/core/round_script.h"

namespace diloco {

// Returns the accepted updates, without those of evicted workers.
std::vector<const UpdateCommitted*> UsableUpdates(const RoundContext& round);

// Returns null if the round is to be decided here. That is also so if it begins
// with another version than the recorded one, as after a void round.
const RoundScript::Round* Scripted(const RoundContext& round);

uint64_t ClaimedTokens(const Policy& policy, const UpdateCommitted& update);
// Returns how the worker's accepted update counts in the round.
RoundMember MemberOf(const RoundContext& round, const OpenRound& open,
                     const std::string& worker);

// Returns whether the round may stop waiting. The caller then compares its
// updates (screen.h), and lets JudgeRound decide on those that remain.
bool HasWaitedEnough(const RoundContext& round, bool past_deadline);

struct RoundVerdict {
  enum class Action { kWait, kAggregate, kVoid, kExtend };
  enum class Cause {
    kNone,
    kComplete,  // Nobody is awaited, or only stuck workers.
    kDeadline,
    kQuorum,
    // Updates are missing, nobody is awaited, and new workers can take over.
    kOnlyJoinersLeft,
    kAllRejected,
    kRejectedWorkerWaits,  // A rejected worker can train only in a new round.
    kTooFewAtDeadline,
    kStopped,  // The run is stopping, and nobody can still submit.
    kScripted,
  };
  Action action = Action::kWait;
  Cause cause = Cause::kNone;
  std::vector<std::string> joiners = {};  // An extension gives them leases.
};
RoundVerdict JudgeRound(const RoundContext& round, bool past_deadline);

}  // namespace diloco

#endif  // COORDINATOR_CORE_ROUND_CLOSING_H_
