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
                         !config.eval.sets.empty() || config.model.HasOwnLoop();
  const bool may_lack_a_site = !config.data.leased && config.join.workers() > 1;
  // One more is the model that a verdict would name.
  return 1 + validates + may_lack_a_site +
         MakePolicy(config).decay_from.has_value();
}

DiskNeed DiskNeedOf(const RunConfig& config, const Layout& layout,
                    uint64_t workers, uint64_t rounds) {
  const uint64_t uploads =
      workers * PartFileBytes(config.sync.up, layout.elements);
  const uint64_t change = PartFileBytes(config.sync.down, layout.elements);
  const uint64_t snapshot =
      CopiesInSnapshot(config) * PartFileBytes(Codec::kFp32, layout.elements);
  const uint64_t every = SnapshotIntervalOf(config, layout, workers);
  const bool spread = config.state.spread && layout.fragments.size() > 1;
  // Old files go one round after a new snapshot makes them unnecessary. If the
  // fragments take turns, the mean one is half an interval past its own.
  const uint64_t age = spread ? every / 2 + 1 : every;
  const uint64_t recent =
      std::min(rounds, (config.keep.last - 1) * every + age);
  const uint64_t snapshots =
      spread ? std::min(every + rounds, config.keep.last * every + 1) *
                   snapshot / every
             : (recent / every + 1) * snapshot;
  constexpr uint64_t kJournalBytesOfPart = 400;
  DiskNeed need = {
      .least = 2 * uploads + 2 * change + 3 * snapshot + config.keep.free_space,
      .kept_model = snapshot + (age - 1) * (uploads + change),
      .journal = kJournalBytesOfPart * (workers + 1) * layout.fragments.size()};
  // Beside the uploads, a fragment has their directory, two changes, and three
  // snapshots of two files.
  need.least += (2 * workers + 9) * layout.fragments.size() * kDiskBlockBytes +
                rounds * need.journal;
  // The uploads and changes of the last two snapshots are counted already.
  if (rounds > 2 * every)
    need.reserve = SelectedModels(config) * need.kept_model;
  // No model is deleted for room, and each takes a snapshot or more.
  need.least += std::max(need.reserve, SelectedModels(config) * snapshot);
  need.full = std::min(rounds, every + age + 1) * uploads + recent * change +
              snapshots + rounds * need.journal + need.reserve;
  if (const uint64_t period = config.keep.every; period > 0) {
    const uint64_t old = (rounds - recent) / period;
    need.least += (rounds / period + 1) *
                  (config.state.spread ? need.kept_model : snapshot);
    // Recent kept models may fall between the regular snapshots.
    need.full += snapshot * (old + (rounds > recent) + recent / period -
                             recent / std::lcm(period, every));
    if (config.state.spread)
      need.full += old * (SnapshotTurns{every, period}.RoundsOfKept() - 1) *
                   (uploads + change) / 2;
  }
  if (const RunConfig::Exports& exports = config.exports; exports.every > 0) {
    const uint64_t weights = BytesOf(exports.type) * layout.elements;
    need.export_writes = weights + sizeof(float) * layout.elements;
    need.full +=
        need.export_writes +
        std::min<uint64_t>(exports.keep, rounds / exports.every) * weights;
  }
  return need;
}

}  // namespace diloco
