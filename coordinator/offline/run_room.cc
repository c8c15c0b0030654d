#include "coordinator/offline/run_room.h"

#include <algorithm>

#include "coordinator/core/parts.h"
#include "coordinator/store/state_dir.h"

namespace diloco {

// The coordinator wants room for one round. A second round's room lets the
// command notice a shortage first.
uint64_t RoomToContinue(const RunArchive& archive) {
  const State& state = archive.state();
  if (state.finished) return 0;
  if (archive.fs()->Exists(JoinPath(archive.dir(), kStoreMark)))
    return archive.keep_free_bytes();
  const uint64_t workers = std::max<uint64_t>(
      {1, state.guard.expected_workers, ActiveWorkers(state)});
  uint64_t round = 0;
  for (uint32_t f = 0; f < state.fragments.size(); ++f) {
    const FragmentState& fragment = state.fragments[f];
    const RunCreated::Fragment& first = archive.created().fragments[f];
    uint64_t upload = 0;
    for (const auto& [worker, update] : fragment.last_committed)
      upload = std::max(upload, update.value.bytes);
    round += workers * upload +
             archive.FilesOf(f, fragment.version).blob.bytes +
             first.theta_image.bytes + first.momentum_image.bytes;
  }
  return archive.keep_free_bytes() + 2 * round;
}

RunRoom RoomOfRun(const RunArchive& archive) {
  const uint64_t reserve =
      archive.fs()->Exists(JoinPath(archive.dir(), kBackupMark))
          ? 0
          : RoomToContinue(archive);
  return {archive.dir(), [reserve] { return reserve; }};
}

RunRoom RoomOfRun(FileSystem* fs, const std::string& state_dir) {
  return {state_dir, [fs, state_dir]() -> uint64_t {
            const auto archive = RunArchive::Read(fs, state_dir);
            return archive.ok() ? RoomOfRun(**archive).reserve() : 0;
          }};
}

}  // namespace diloco
