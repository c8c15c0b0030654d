// The part of Evolve that concerns rounds of a fragment. Only state.cc uses it.
#ifndef COORDINATOR_CORE_EVOLVE_ROUND_H_
#define COORDINATOR_CORE_EVOLVE_ROUND_H_

#include "absl/status/status.h"
#include "coordinator/core/state.h"

namespace diloco {

// Each checks everything first: on an error the state is unchanged.
absl::Status EvolveRound(State& state, const RoundOpened& fact);
absl::Status EvolveRound(State& state, const RoundExtended& fact);
absl::Status EvolveRound(State& state, const UpdatesRequested& fact);
absl::Status EvolveRound(State& state, const LeaseAdded& fact);
absl::Status EvolveRound(State& state, const UpdateCommitted& fact);
absl::Status EvolveRound(State& state, const UpdateRefused& fact);
absl::Status EvolveRound(State& state, const UpdateWithdrawn& fact);
absl::Status EvolveRound(State& state, const RoundClosed& fact);
absl::Status EvolveRound(State& state, const VersionPublished& fact);

// Of the run, from those of its fragments.
uint64_t MeanFoldedTokens(const State& state);

// The same once the pending fold of this fragment is published.
uint64_t FoldedTokensAfter(const State& state, uint32_t fragment);

// Returns the tokens that will be folded once the open rounds have closed.
uint64_t TokensAtBoundary(const State& state);

// Between rounds: changed settings take effect at once.
bool NoRoundOpen(const State& state);
// The boundary that they wait for may have come.
void ApplyWaitingSettings(State& state);

// Returns the version from which the first fragment's round, which has just
// closed, was trained.
uint64_t BaseOfRound(const State& state);
// guard.norm_jump starts a new comparison.
void ForgetNorms(State& state);
// An operator who resumes a run whose updates were all refused accepts their
// size, so the norm screen learns it anew.
void AcceptRefusedNorms(State& state);

}  // namespace diloco

#endif  // COORDINATOR_CORE_EVOLVE_ROUND_H_
