// Brings the values of one fragment from version to version, by aggregating the
// rounds that the journal records. The coordinator uses it for new rounds and
// on restart, and the offline tools use it to verify, roll back and fork.
#ifndef COORDINATOR_VERSIONS_REPLAYER_H_
#define COORDINATOR_VERSIONS_REPLAYER_H_

#include <cstdint>
#include <optional>
#include <vector>

#include "absl/status/statusor.h"
#include "coordinator/aggregate/fold.h"
#include "coordinator/store/spool.h"
#include "coordinator/store/version_store.h"

namespace diloco {

struct FragmentValues {
  uint64_t version = 0;
  std::vector<float> theta;
  // The values in the order of OuterStateLayout.
  std::vector<float> outer_state;
};

// Writes the two files of a snapshot. They are durable when this returns.
struct SnapshotFiles {
  FileRef theta, momentum;
};
absl::StatusOr<SnapshotFiles> WriteSnapshot(VersionStore& versions,
                                            uint32_t fragment, uint64_t version,
                                            const FragmentValues& values);

// After an error the values are undefined, unless a method says otherwise.
class Replayer {
 public:
  // `down` is the run's downlink codec. `versions` and `spools` outlive this.
  Replayer(VersionStore& versions, SpoolStore& spools, uint32_t fragment,
           std::vector<MergeTensor> tensors, Codec down);

  // Makes the next version from `closed`. It writes to `files`, or nowhere if
  // that is null. NOT_FOUND names an update that is gone.
  absl::StatusOr<FoldResult> Aggregate(const RoundClosed& closed,
                                       const VersionStore::Pending* files,
                                       FragmentValues& values) const;

  // Repeats the recorded step to the next version. DATA_LOSS unless that gives
  // the published digests. With `repair`, the version's files are written again
  // if they are missing or damaged.
  absl::Status Advance(FragmentValues& values, bool repair = false) const;

  // Starts the files of the next version, with their space reserved. The values
  // stay as they are.
  absl::StatusOr<VersionStore::Pending> StageNext(const FragmentValues& values,
                                                  bool snapshot) const;

 private:
  VersionStore& versions_;
  SpoolStore& spools_;
  const uint32_t fragment_;
  const std::vector<MergeTensor> tensors_;
  const Codec down_;
};

}  // namespace diloco

#endif  // COORDINATOR_VERSIONS_REPLAYER_H_
