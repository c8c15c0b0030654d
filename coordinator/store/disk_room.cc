#include "coordinator/store/disk_room.h"

#include "absl/strings/str_cat.h"
#include "common/base/quantities.h"

namespace diloco {
namespace {

// The volumes of one pool, as in btrfs or ZFS, have different device numbers
// but the same free space. A write between two readings makes them differ.
bool ShareDisk(FileSystem* fs, const std::string& one,
               const std::string& other) {
  constexpr int kReadings = 20;
  for (int i = 0; i < kReadings; ++i) {
    const absl::StatusOr<uint64_t> free = fs->FreeBytes(one);
    if (!free.ok()) return false;
    if (*free == fs->FreeBytes(other).value_or(UINT64_MAX)) return true;
  }
  return false;
}

}  // namespace

absl::Status CheckRoomToWrite(FileSystem* fs, const std::string& out,
                              uint64_t bytes, const RunRoom& run,
                              const std::string& other_remedy) {
  std::string dir = out;
  while (!fs->Exists(dir) && DirName(dir) != dir) dir = DirName(dir);
  const uint64_t reserve =
      !run.state_dir.empty() && ShareDisk(fs, run.state_dir, dir)
          ? run.reserve()
          : 0;
  // If the file system cannot say, a failing write will.
  const uint64_t free = fs->FreeBytes(dir).value_or(UINT64_MAX);
  if (free >= reserve && free - reserve >= bytes) return absl::OkStatus();
  return absl::ResourceExhaustedError(absl::StrCat(
      "no space: the files need ", FormatBytes(static_cast<double>(bytes)),
      " more",
      reserve == 0 ? ""
                   : absl::StrCat(" and the run ",
                                  FormatBytes(static_cast<double>(reserve)),
                                  " to continue"),
      ", but the disk of ", out, " has ",
      FormatBytes(static_cast<double>(free)), " free; write to another disk",
      other_remedy));
}

}  // namespace diloco
