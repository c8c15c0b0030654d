#include "coordinator/config/disk_need.h"

#include <algorithm>
#include <numeric>

#include "common/tensor/part_file.h"
#include "coordinator/aggregate/outer_rules.h"
#include "coordinator/aggregate/snapshot_interval.h"

namespace diloco {

uint64_t CopiesInSnapshot(const RunConfig& config) {
  return 1 + OuterStateLayout(config.outer.rule, config.sync.down, 0).copies();
}

uint64_t SnapshotIntervalOf(const RunConfig& config, const Layout& layout,
                            uint64_t workers) {
  return SnapshotInterval(
      config.state.image_every,
      static_cast<double>(workers *
                          PartFileBytes(config.sync.up, layout.elements)),
      static_cast<double>(CopiesInSnapshot(config) * layout.elements *
                          sizeof(float)));
}

uint64_t SelectedModels(const RunConfig& config) {
  const bool validates = config.eval.shard.has_value() ||
                         !config.eval.sets.empty() ||
                         config.model.named_tensors;
  // One more is the model that a verdict would name.
  return 1 + validates + MakePolicy(config).decay_from.has_value();
}

DiskNeed DiskNeedOf(const RunConfig& config, const Layout& layout,
                    uint64_t workers, uint64_t rounds) {
  const uint64_t uploads =
      workers * PartFileBytes(config.sync.up, layout.elements);
  const uint64_t change = PartFileBytes(config.sync.down, layout.elements);
  const uint64_t snapshot =
      CopiesInSnapshot(config) * PartFileBytes(Codec::kFp32, layout.elements);
  const uint64_t every = SnapshotIntervalOf(config, layout, workers);
  // Old files go one round after a new snapshot makes them unnecessary.
  const uint64_t recent = std::min(rounds, config.keep.last * every);
  uint64_t snapshots = recent / every + 1;
  const uint64_t kept_model = snapshot + (every - 1) * (uploads + change);
  if (const uint64_t period = config.keep.every; period > 0) {
    if (rounds > recent) snapshots += (rounds - recent) / period + 1;
    // These fall between the regular snapshots.
    snapshots += recent / period - recent / std::lcm(period, every);
  }
  // The uploads and changes of the last two snapshots are counted already.
  const uint64_t selected = rounds > 2 * every ? SelectedModels(config) : 0;
  return {.least = uploads + 2 * change + 3 * snapshot + config.keep.free_space,
          .full = std::min(rounds, 2 * every + 1) * uploads + recent * change +
                  snapshots * snapshot + selected * kept_model,
          .kept_model = kept_model};
}

}  // namespace diloco
