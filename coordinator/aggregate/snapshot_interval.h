// Says when snapshots are due. The coordinator and `dilococtl plan` share these
// rules.
#ifndef COORDINATOR_AGGREGATE_SNAPSHOT_INTERVAL_H_
#define COORDINATOR_AGGREGATE_SNAPSHOT_INTERVAL_H_

#include <algorithm>
#include <cmath>
#include <cstdint>

#include "common/tensor/layout.h"

namespace diloco {

// Returns the largest number of versions between snapshots, given the bytes of
// a round's uploads and of a snapshot, both for the whole model. Uploads stay
// on disk until two snapshots cover them, so a large fleet shortens the
// interval.
inline uint64_t SnapshotInterval(uint64_t configured, double uploads,
                                 double snapshot) {
  constexpr double kAffordableBytes = 50e9;
  const double versions = std::ceil(std::max(kAffordableBytes, 2 * snapshot) /
                                    std::max(1.0, uploads));
  return std::min(configured, static_cast<uint64_t>(versions));
}

// With `state.spread`, fragments take turns, so that every round writes about
// the same share of a snapshot. A kept model then also needs each fragment's
// rounds since its turn. To halve those, the fragments with the oldest turns
// get another just before that model.
//
// With `every` 4, four equal fragments are due at versions 8, 7, 6 and 5. If
// version 8 is kept, the last two are due again at 8 and 7.
struct SnapshotTurns {
  uint64_t every = 1;
  uint64_t keep_every = 0;  // Versions between kept models; 0 keeps none.

  // Returns the number of rounds that write a kept model's snapshots.
  uint64_t RoundsOfKept() const {
    return std::min(keep_every, (every + 1) / 2);
  }
  // `count` is what `keep_every` counts: the round, or the version again.
  bool IsDue(const Layout& layout, uint32_t fragment, uint64_t version,
             uint64_t count) const {
    const uint64_t turn =
        version + every * layout.fragments[fragment].first / layout.elements;
    if (turn % every == 0 || keep_every == 0) return turn % every == 0;
    const uint64_t to_kept = (keep_every - count % keep_every) % keep_every;
    return to_kept == (turn + to_kept) % every % RoundsOfKept();
  }
};

}  // namespace diloco

#endif  // COORDINATOR_AGGREGATE_SNAPSHOT_INTERVAL_H_
