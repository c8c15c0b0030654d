#include "coordinator/offline/backup_room.h"

#include <algorithm>
#include <utility>

#include "absl/strings/str_format.h"
#include "coordinator/core/parts.h"
#include "coordinator/store/state_dir.h"

namespace diloco {
namespace {

// The coordinator wants room for one round. A second round's room lets the
// backup notice a shortage first.
uint64_t ReserveOf(const RunArchive& archive, bool restores) {
  const State& state = archive.state();
  if (state.finished ||
      (!restores && archive.fs()->Exists(JoinPath(archive.dir(), kBackupMark))))
    return 0;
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

double Megabytes(uint64_t bytes) { return static_cast<double>(bytes) / 1e6; }

}  // namespace

BackupRoom::BackupRoom(const RunArchive& archive, std::string out,
                       bool restores)
    : fs_(archive.fs()),
      state_dir_(archive.dir()),
      out_(std::move(out)),
      restores_(restores),
      reserve_(ReserveOf(archive, restores)) {}

uint64_t BackupRoom::FreeBytes(const std::string& dir) const {
  // If the file system cannot say, a failing write will.
  return fs_->FreeBytes(dir).value_or(UINT64_MAX);
}

// The volumes of one pool, as in btrfs or ZFS, have different device numbers
// but the same free space. A write between two readings makes them differ.
bool BackupRoom::SharesDisk() {
  constexpr int kReadings = 5;
  for (int i = 0; i < kReadings && !shares_disk_; ++i)
    shares_disk_ = FreeBytes(state_dir_) == FreeBytes(out_);
  return shares_disk_;
}

absl::Status BackupRoom::CheckFits(uint64_t bytes) {
  const uint64_t reserve = restores_ || SharesDisk() ? reserve_ : 0;
  const uint64_t free = FreeBytes(out_);
  if (free >= reserve && free - reserve >= bytes) return absl::OkStatus();
  return absl::ResourceExhaustedError(absl::StrFormat(
      "no space: the copy needs %.1f MB more%s, but the disk of %s has %.1f "
      "MB free; write the copy to another disk%s",
      Megabytes(bytes),
      reserve == 0 ? ""
                   : absl::StrFormat(" and the run %.1f MB to continue",
                                     Megabytes(reserve)),
      out_, Megabytes(free), restores_ ? "" : ", or pass --no-history"));
}

}  // namespace diloco
