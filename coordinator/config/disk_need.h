// Estimates the disk space of a run's state directory, for `dilococtl plan` and
// for the coordinator's check at start. Automatic exports are included.
#ifndef COORDINATOR_CONFIG_DISK_NEED_H_
#define COORDINATOR_CONFIG_DISK_NEED_H_

#include <cstdint>

#include "common/tensor/layout.h"
#include "coordinator/config/config.h"

namespace diloco {

// Files take whole blocks, and common file systems have blocks of this size.
inline constexpr uint64_t kDiskBlockBytes = 4096;

struct DiskNeed {
  // With fewer bytes, the run may have to wait for room.
  uint64_t least = 0;
  // The peak in bytes, if nothing has to be deleted early.
  uint64_t full = 0;
  // A model without snapshots of its own, such as a pinned one, takes up to
  // this.
  uint64_t kept_model = 0;
  uint64_t reserve = 0;        // The part of `full` for the SelectedModels.
  uint64_t journal = 0;        // The journal's growth in a round.
  uint64_t export_writes = 0;  // One automatic export, with its scratch file.
};
DiskNeed DiskNeedOf(const RunConfig& config, const Layout& layout,
                    uint64_t workers, uint64_t rounds);

// Returns how many old models a run keeps by itself, besides those of
// keep.every.
uint64_t SelectedModels(const RunConfig& config);

// Returns the number of versions between snapshots with `workers` workers.
uint64_t SnapshotIntervalOf(const RunConfig& config, const Layout& layout,
                            uint64_t workers);

// Returns the size of the global model plus the outer state, in multiples of
// the model in fp32.
uint64_t CopiesInSnapshot(const RunConfig& config);

}  // namespace diloco

#endif  // COORDINATOR_CONFIG_DISK_NEED_H_
