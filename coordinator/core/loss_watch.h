// Follows the level of each loss, for the guards and the health findings.
// docs/rounds.md states the rule, and loss_verdict.h words its results.
#ifndef COORDINATOR_CORE_LOSS_WATCH_H_
#define COORDINATOR_CORE_LOSS_WATCH_H_

#include <set>
#include <string>

#include "coordinator/core/state.h"

namespace diloco {

// Margins of a loss, in nats.
inline constexpr double kRiseMargin = 0.5;
inline constexpr double kCollapseMargin = 2;

// Evolve calls these after it has applied the record.
void WatchRound(State& state, const RoundClosed& closed);
void WatchEvaluation(State& state);
// The validation levels start again. `event` says why, as in "worker a left".
void RestartLevels(State& state, const std::string& event, bool changes_mix);
void WatchJoin(State& state, const std::string& worker, bool new_data);
void WatchNewMixture(State& state);
void WatchResume(State& state);
// A rollback also ends a guard's pause.
void WatchRollback(State& state);

// `first` is the first loss of the series' kind. It scales the margin in a run
// without a vocabulary.
bool HasRisen(const GuardState& guard, const LossSeries& series, double margin,
              double first);
bool IsAbsurd(const GuardState& guard, double loss);
// Returns the set whose validation loss shows divergence, if any.
const std::string* DivergingText(const GuardState& guard);
bool IsDiverging(const GuardState& guard);
// Returns every version that a verdict could name now.
std::set<uint64_t> TrustedVersions(const GuardState& guard);

}  // namespace diloco

#endif  // COORDINATOR_CORE_LOSS_WATCH_H_
