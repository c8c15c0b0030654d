// Compares each new loss with earlier ones of the same kind, for the guards and
// the finding `diverging`. docs/rounds.md states the rules.
//
// A validation loss also rises when a site is absent or the data has changed.
// It then counts only if the training losses confirm it.
#ifndef COORDINATOR_CORE_LOSS_WATCH_H_
#define COORDINATOR_CORE_LOSS_WATCH_H_

#include <set>
#include <string>

#include "coordinator/core/state.h"

namespace diloco {

// Evolve calls these after it has applied the record.
void WatchRound(State& state, const RoundClosed& closed);
void WatchEvaluation(State& state);
void WatchJoin(State& state, const std::string& worker, bool new_data);
void WatchDeparture(State& state);
// A new learning-rate schedule begins, or the mix of text changes.
void WatchNewStage(State& state);
// Every worker gets other data.
void WatchNewMixture(State& state);
// The run is resumed from a guard's pause.
void WatchResume(State& state);
// The run has returned to an earlier model. This ends a guard's pause.
void WatchRollback(State& state);

// Returns whether the model has not recently trained on this worker's text.
bool IsArriving(const WorkerState& worker);

// These return a verdict that names the version to roll back to, or "".
std::string Divergence(const State& state);
std::string EvaluationRise(const State& state, double limit);
// Returns every version that those two could name now.
std::set<uint64_t> TrustedVersions(const State& state);
// Returns the last sentence of a verdict.
std::string RollbackAdvice(uint64_t version);

}  // namespace diloco

#endif  // COORDINATOR_CORE_LOSS_WATCH_H_
