// Decides when a round stops waiting for its slower workers. Once a quorum of
// updates has arrived, the round waits for a grace period. It then makes a last
// call, which asks the workers that are still training to submit the steps that
// they have, and waits a bounded time for those. Without that call, workers
// whose speeds differ by more than the grace period would miss each other's
// rounds. All functions are pure, and those that take a fragment need it to
// have an open round.
#ifndef COORDINATOR_CORE_QUORUM_H_
#define COORDINATOR_CORE_QUORUM_H_

#include <optional>
#include <string>
#include <vector>

#include "coordinator/core/machine.h"

namespace diloco {

bool HasQuorum(const Policy& policy);
// Returns how many updates close a round of `workers` workers before its
// deadline. Without sync.quorum, that is all of them.
size_t QuorumOf(const Policy& policy, size_t workers);
// Returns how many of the workers finish their whole sync interval before the
// last call. If merges may slip (policy.exact is false), that is only the
// fastest, since it would otherwise run ahead of the others.
size_t PaceSetters(const Policy& policy, size_t workers);
// Returns the longest time that a worker may take and still count as similar in
// speed to the pace setters, if they take `interval`. A similar worker keeps
// its whole lease.
absl::Duration SimilarUntil(const Policy& policy, absl::Duration interval);

// Returns how many more updates the quorum needs, or nullopt if the round waits
// for all workers. A fragment's last round always does, because work that is
// left at the end is lost. Only an update that ends a whole interval starts the
// grace period. That excludes workers that joined in mid-round, are catching
// up, have a shorter lease or leave early.
std::optional<size_t> QuorumMissing(const Policy& policy, const State& state,
                                    uint32_t fragment);
// Returns when the grace period ends, or nullopt until the quorum is reached.
std::optional<Instant> GraceEnds(const Policy& policy, const State& state,
                                 const Soft& soft, uint32_t fragment);

// Returns the workers for the last call if that is due, in name order. It
// leaves out those that are not predicted to answer in time.
std::vector<std::string> WhomToCall(const Policy& policy, const State& state,
                                    const Soft& soft, uint32_t fragment,
                                    Instant now);
bool IsCalled(const Soft& soft, uint32_t fragment, const std::string& worker);
// Returns whether the round can close: the grace period is over, and the last
// call has either timed out or has no worker left that is worth waiting for.
bool QuorumCloses(const Policy& policy, const State& state, const Soft& soft,
                  uint32_t fragment, Instant now);

}  // namespace diloco

#endif  // COORDINATOR_CORE_QUORUM_H_
