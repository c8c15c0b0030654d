// Computes how long a round is, which round is the last, and the tokens and the
// stretch of the learning-rate schedule that each lease covers.
#ifndef COORDINATOR_CORE_LEASES_H_
#define COORDINATOR_CORE_LEASES_H_

#include <string>
#include <vector>

#include "coordinator/core/round_rules.h"

namespace diloco {

// Says what a worker is to train in a round.
struct Assignment {
  std::string worker;
  uint32_t steps = 0;
  // If not 0, the number of held steps at which the worker submits, those of
  // earlier rounds included.
  uint32_t window_steps = 0;
  uint32_t held = 0;  // The steps that the worker is known to hold already.
  // If not 0, the smaller number of steps predicted before the round closes.
  uint32_t in_round = 0;
};

// Returns the interval of round `number`. Undone rounds do not count.
uint32_t IntervalOfRound(const RoundContext& round, uint64_t number);
// Returns the steps of round `number`, which are usually the sync interval. The
// first round of a staggered fragment ends at its offset, and after a stop one
// more round ends all fragments together.
uint32_t StepsOfRound(const RoundContext& round, uint64_t number);
// Returns those steps, or fewer if `workers` workers would pass train.tokens.
uint32_t StepsToEnd(const RoundContext& round, uint64_t number,
                    uint64_t workers);
uint64_t TokensLeft(const RoundContext& round);

// Returns whether `dilococtl stop` ends the fragment with round `number`.
bool StopsWith(const RoundContext& round, uint64_t number);
// Returns whether the round after which the run stops has opened. From then on,
// the run waits for no new worker.
bool IsStopping(const State& state);
// Returns whether the open round is expected to be the fragment's last.
bool IsLastRound(const RoundContext& round);
// Returns whether the fragment opens no more rounds.
bool RoundsOver(const RoundContext& round);
// Returns whether that holds for all fragments, and no round is under way.
bool AllRoundsDone(RoundContext round);

// Returns the leases of a round that opens, or that its extension adds.
std::vector<Lease> MakeLeases(const RoundContext& round,
                              const std::vector<Assignment>& assignments);
// Returns a lease that the open round does not wait for. It crosses the same
// stretch of the schedule as the others.
Lease MidRoundLease(const RoundContext& round, const Assignment& assignment);

}  // namespace diloco

#endif  // COORDINATOR_CORE_LEASES_H_
