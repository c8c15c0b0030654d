// Decides when a round stops waiting for its slower workers. Once the quorum is
// in, the round waits for the grace. It then makes a last call, which asks the
// workers that are still training to submit the steps that they have, and waits
// a bounded time for those. Without that call, workers whose speeds differ by
// more than the grace would miss each other's rounds. All functions are pure,
// and those that take a fragment need it to have an open round.
#ifndef COORDINATOR_CORE_QUORUM_H_
#define COORDINATOR_CORE_QUORUM_H_

#include <optional>
#include <string>
#include <vector>

#include "coordinator/core/machine.h"

namespace diloco {

bool HasQuorum(const Policy& policy);
// Returns how many updates close a round of so many workers before its
// deadline. Without sync.quorum, that is all of them.
size_t QuorumOf(const Policy& policy, size_t workers);
// Returns how many of them finish their whole interval before the last call.
// Where merges slip, that is one, since it would run ahead of the others.
size_t PaceSetters(const Policy& policy, size_t workers);
// Returns how long a worker may need to count as similar to those, if they need
// `interval`. A similar worker keeps its whole lease.
absl::Duration SimilarUntil(const Policy& policy, absl::Duration interval);

// Returns how many more updates the quorum needs, or nothing if the round waits
// for all. A fragment's last round does, because work left at the end is lost.
// Only an update that ends a whole interval starts the grace. That excludes
// workers that came in mid-round, catch up, have a shorter lease or leave
// early.
std::optional<size_t> QuorumMissing(const Policy& policy, const State& state,
                                    uint32_t fragment);
// Returns nothing until the quorum is in.
std::optional<Instant> GraceEnds(const Policy& policy, const State& state,
                                 const Soft& soft, uint32_t fragment);

// Returns the workers for the last call if that is due, in name order. It
// leaves out those that are not predicted to answer in time.
std::vector<std::string> WhomToCall(const Policy& policy, const State& state,
                                    const Soft& soft, uint32_t fragment,
                                    Instant now);
bool IsCalled(const Soft& soft, uint32_t fragment, const std::string& worker);
// Returns whether the grace is over, and the last call too or of no use.
bool QuorumCloses(const Policy& policy, const State& state, const Soft& soft,
                  uint32_t fragment, Instant now);

}  // namespace diloco

#endif  // COORDINATOR_CORE_QUORUM_H_
