// Screens of updates against others: what an update's own bytes do not tell.
// Pure; used by the parts of Decide. What was refused, why and with which
// figures is an UpdateRefused fact.
//
// norm: an update's norm over the learning rates that its steps summed up,
//   against the median of the round's from kFewestToCompare updates on, else
//   against the median of its worker's own ones, once it has
//   kRoundsOfHistory of them. One whose norm itself is within the same bound
//   passes, too: a short window's is not that much smaller than a whole one's,
//   as AdamW's steps turn with their number. From the second in a row on, an
//   update beyond its worker's own median passes if it is within twice the
//   highest norms that any worker has sustained. Runs when the round closes.
// cosine: that of an update to the sum of the directions of the round's others,
//   from kFewestToCompare updates on, by their sketches. Runs when the round
//   closes, on those that passed the norm screen.
// replay: the digest of an update that was accepted before, its worker's own or
//   another's. Runs when the update is complete, or with parts when the round
//   closes. Updates that are all zero have nothing to repeat.
#ifndef COORDINATOR_CORE_SCREEN_H_
#define COORDINATOR_CORE_SCREEN_H_

#include <optional>
#include <vector>

#include "coordinator/core/round_rules.h"

namespace diloco {

inline constexpr size_t kFewestToCompare = 4;
inline constexpr size_t kRoundsOfHistory = 10;

// A worker's word on its learning rates counts only up to the steps of its
// limit (token_limit.h); one that tells nothing is taken to have used those.
UpdateNorm NormOf(const RoundContext& round, const Lease& lease,
                  const UpdateCommitted& update);

std::optional<UpdateRefused> ScreenReplay(const Policy& policy,
                                          const FragmentState& of,
                                          const UpdateVerifiedEvent& event);

// Those of the open round's updates that do not pass, in worker-name order. An
// evicted worker's is neither judged nor compared with.
std::vector<UpdateRefused> ScreenRound(const RoundContext& round);

// Raises `highest` to the level of a worker's last three `norms`.
void RaiseToSustained(const std::vector<UpdateNorm>& norms,
                      UpdateNorm& highest);

}  // namespace diloco

#endif  // COORDINATOR_CORE_SCREEN_H_
