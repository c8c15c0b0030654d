// Chooses how many steps workers train while their sync is under way.
//
// A worker with a lease of 50 steps and an overlap of 20 submits its update,
// trains 20 more steps, and then sets its weights to the new global model plus
// the progress of those steps. They are the first 20 of its next lease.
//
// All leases of a round overlap the same share of their steps. `auto` takes the
// longest sync over the longest time in steps. A sync excludes the wait for
// slower workers, which no overlap can win back.
#ifndef COORDINATOR_CORE_OVERLAP_H_
#define COORDINATOR_CORE_OVERLAP_H_

#include <cstdint>
#include <vector>

#include "coordinator/core/round_rules.h"

namespace diloco {

// Returns whether the other settings allow leases to name an overlap.
bool MayLeaseOverlap(const RoundSettings& settings);

// Returns the most that leases may overlap, as a share of their steps.
double LargestOverlap(const RoundSettings& settings);

// Returns the share of the steps to overlap, if a sync takes `sync` times as
// long as the steps and the last round overlapped `before`.
double OverlapShare(const RoundSettings& settings, double sync,
                    double before = 0);

// Gives new leases their overlap. `tokens_left` will remain after this round.
void AssignOverlap(const RoundContext& round, uint64_t tokens_left,
                   absl::Span<Lease> leases);

// Returns the share of its steps that the open round overlaps.
double LeasedOverlap(const State& state);

// Returns how late the results of a round's parts are merged, as a share of its
// steps. It is what the other parts' turns leave of the overlap.
double DelayOfParts(const OpenRound& round);

// Estimates the percent of loss that such a delay costs. The formula's source
// is in coordinator/plan/README.md.
double LossOfDelay(double delay, size_t sites);

// Returns the outer momentum of a round. A late result acts like momentum
// itself, so the outer step averages over fewer rounds.
double MomentumWithOverlap(const StepSpec& step, const OpenRound& round);

// NoteOverlap and MeasureSync keep the measurements. `state` already includes
// the fact.
void NoteOverlap(const State& state, Soft& soft, const Fact& fact, Instant now);
void MeasureSync(Soft::Worker& worker, uint64_t round, double seconds);

}  // namespace diloco

#endif  // COORDINATOR_CORE_OVERLAP_H_
