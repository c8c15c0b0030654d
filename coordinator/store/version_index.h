// Indexes what the journal says about the versions of the current lineage:
// their digests, their files, and the rounds that made them. It does no I/O.
// The coordinator and the offline tools both use it, through VersionStore.
#ifndef COORDINATOR_STORE_VERSION_INDEX_H_
#define COORDINATOR_STORE_VERSION_INDEX_H_

#include <cstdint>
#include <map>
#include <optional>
#include <set>
#include <string>
#include <utility>
#include <vector>

#include "coordinator/core/facts.h"

namespace diloco {

struct VersionEntry {
  Digest digest;  // The digest of the fragment's values.
  // A file of 0 bytes was never written, or has been deleted.
  FileRef blob, theta_image, momentum_image;
  std::optional<uint64_t> round;  // Absent for version 0.
  uint64_t model_version = 0;  // The whole model had it from this version on.

  bool HasAnyFile() const { return blob.bytes > 0 || theta_image.bytes > 0; }
};

struct RoundEntry {
  std::optional<RoundClosed> closed;
  // The largest magnitude in each worker's update, as found on arrival. Keeping
  // it saves the aggregation a pass over the update.
  std::map<std::string, float> max_abs;
  uint64_t upload_bytes = 0;
};

struct VersionIndex {
  // A key is a fragment and the number of a version or round.
  using Key = std::pair<uint32_t, uint64_t>;

  // Call it with each journal record in order.
  void Learn(const Fact& fact);
  // Marks the `dropped` files as deleted. Their entries keep their digests and
  // rounds.
  void Drop(uint32_t fragment, const DroppedFiles& dropped);

  // Returns the versions of the whole model for which every fragment has an
  // entry, oldest first. Their files may be gone.
  std::vector<ModelVersion> Models() const;
  uint32_t fragments() const {
    return versions.empty() ? 0 : versions.rbegin()->first.first + 1;
  }

  std::map<Key, VersionEntry> versions;
  std::map<Key, RoundEntry> rounds;  // Void rounds are left out.
  // For these fragments, the journal records every deletion of a file.
  std::set<uint32_t> exact = {};
};

}  // namespace diloco

#endif  // COORDINATOR_STORE_VERSION_INDEX_H_
