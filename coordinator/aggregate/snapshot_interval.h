// Limits the disk space that uploads take. They stay on disk until two
// snapshots cover them, and with many workers they outgrow a snapshot within a
// few rounds. Snapshots are then taken more often than `state.image_every`
// asks. The coordinator and `dilococtl plan` share this rule.
#ifndef COORDINATOR_AGGREGATE_SNAPSHOT_INTERVAL_H_
#define COORDINATOR_AGGREGATE_SNAPSHOT_INTERVAL_H_

#include <algorithm>
#include <cmath>
#include <cstdint>

namespace diloco {

// Returns the largest number of versions between snapshots, given the bytes of
// a round's uploads and of a snapshot, both for the whole model.
inline uint64_t SnapshotInterval(uint64_t configured, double uploads,
                                 double snapshot) {
  constexpr double kAffordableBytes = 50e9;
  const double versions = std::ceil(std::max(kAffordableBytes, 2 * snapshot) /
                                    std::max(1.0, uploads));
  return std::min(configured, static_cast<uint64_t>(versions));
}

}  // namespace diloco

#endif  // COORDINATOR_AGGREGATE_SNAPSHOT_INTERVAL_H_
