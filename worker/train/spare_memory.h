// Decides whether a shard mode leaves a GPU enough memory for the work between
// passes. This header does not include LibTorch.
#ifndef WORKER_TRAIN_SPARE_MEMORY_H_
#define WORKER_TRAIN_SPARE_MEMORY_H_

#include "common/config/run_settings.h"
#include "common/tensor/layout.h"
#include "worker/train/device.h"
#include "worker/train/rank_replica.h"

namespace diloco {

// Returns whether the device, which must hold the rank's replica, lacks room
// for transfers, Muon or flattening, and the next mode would free some.
absl::StatusOr<bool> ShouldShardFurther(const Device& device,
                                        const RunSettings& settings,
                                        const Layout& layout,
                                        const RankOptions& rank);

}  // namespace diloco

#endif  // WORKER_TRAIN_SPARE_MEMORY_H_
