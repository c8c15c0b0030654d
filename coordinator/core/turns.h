// Spreads the parts of a sync over its overlap, so that a part is only as stale
// as its own transfer.
//
//   step     H                              H + overlap
//   take     0     1     2    ...   15
//   merge                0    ...   13    14    15
//
// A lease's `turn_steps` span the takes, and a part's place among them follows
// from the bytes before it. Under `auto`, they are a little shorter than the
// worker's last upload, so its uplink stays busy, and results are merged as
// they arrive. A fixed share must repeat exactly, so all of its steps follow
// from the bytes alone.
//
// The round is released before the later parts exist. The screens therefore
// judge a forecast of the update, to which those parts are then held.
#ifndef COORDINATOR_CORE_TURNS_H_
#define COORDINATOR_CORE_TURNS_H_

#include <cstdint>
#include <optional>
#include <string>
#include <vector>

#include "coordinator/core/round_rules.h"

namespace diloco {

// Returns the `turn_steps` of a new lease that has its overlap. They are 0 if
// the worker's last update allows no forecast of the next.
uint32_t TurnSteps(const RoundContext& round, const Lease& lease);

// Returns the norms that the parts of an update in turn are expected to have.
// Only the first part has a digest. Returns nothing if the update is not taken
// in turn, or the round must see all of it.
std::optional<std::vector<OfferedPart>> ForecastParts(
    const RoundContext& round, const UpdateCommitted& first);

// Returns how a later part breaks its member's forecast, or "".
std::string ForecastMismatch(const Policy& policy, const State& state,
                             const RoundMember& member, double norm);

// Gives each of a worker's leases its turn. `round` is that of the first part.
void ShowTurns(const RoundContext& round, const std::string& worker,
               absl::Span<LeaseView> leases);

}  // namespace diloco

#endif  // COORDINATOR_CORE_TURNS_H_
