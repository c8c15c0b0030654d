// Presents a pipelined sync to scheduling as one round.
//
// A *round* has leases, a deadline, members and one screening. A *part* is the
// share of one fragment in such a round, and has bytes, a digest and an outer
// step. Scheduling decides on the first part, where it sees whole updates.
// Closing that part *releases* the round: its members are then fixed, and each
// further part closes as soon as their bytes are there (decide_parts.cc).
#ifndef COORDINATOR_CORE_PARTS_H_
#define COORDINATOR_CORE_PARTS_H_

#include <optional>
#include <string>
#include <vector>

#include "coordinator/core/round_rules.h"

namespace diloco {

// Returns whether the fragment's open round is a part other than the first.
inline bool IsLaterPart(const State& state, uint32_t fragment) {
  const std::optional<OpenRound>& open = state.fragments[fragment].open;
  return fragment > 0 && open.has_value() && open->parts > 0;
}

// Returns whether the round was released and takes nothing more from `worker`.
bool IsShutOut(const State& state, const std::string& worker);

// Returns whether the open round has some parts of the worker's update, and
// lacks others.
bool IsPartlyUploaded(const State& state, const std::string& worker);

size_t ActiveWorkers(const State& state);

// When the first worker returns to a released round that all had left, the wait
// for its next part begins anew. `state` already includes the fact.
void NoteReturn(const State& state, Soft& soft, const Fact& fact, Instant now);

// Returns the refusal of any open part of the worker's update, or null.
const UpdateRefused* RefusalOfAnyPart(const State& state,
                                      const std::string& worker);

// Returns how a part that has arrived differs from its offer, or "".
std::string OfferMismatch(const OfferedPart& offered, const OfferedPart& found);

// Returns the digest by which the replay screen knows an update of these parts.
Digest JointDigest(const std::vector<OfferedPart>& parts);

// Returns `round` with whole updates in the place of first parts, or unchanged
// if it has no parts. An update is in once all its parts have arrived. It is in
// sooner if the first part has arrived, the others are offered, and they are
// predicted to arrive before a round without parts would close.
RoundContext WithWholeUpdates(RoundContext round);

}  // namespace diloco

#endif  // COORDINATOR_CORE_PARTS_H_
