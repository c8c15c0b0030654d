// Keeps a backup or restore from taking the disk space that its run needs. A
// coordinator that runs short of space deletes kept models.
#ifndef COORDINATOR_OFFLINE_BACKUP_ROOM_H_
#define COORDINATOR_OFFLINE_BACKUP_ROOM_H_

#include <cstdint>
#include <string>

#include "absl/status/status.h"
#include "coordinator/offline/run_archive.h"

namespace diloco {

class BackupRoom {
 public:
  // `out` is the existing directory into which the run is copied. A restored
  // run needs its room there, wherever the original is.
  BackupRoom(const RunArchive& archive, std::string out, bool restores);

  // Returns RESOURCE_EXHAUSTED unless `bytes` more fit into `out`, and still
  // leave the run its room if both are on one disk.
  absl::Status CheckFits(uint64_t bytes);
  // Whether the run's disk is so full that deleted files must free their space.
  bool IsRunShort() const { return FreeBytes(state_dir_) < reserve_; }

 private:
  uint64_t FreeBytes(const std::string& dir) const;
  bool SharesDisk();

  FileSystem* const fs_;
  const std::string state_dir_;
  const std::string out_;
  const bool restores_;
  const uint64_t reserve_;  // The bytes that must stay free for the run.
  bool shares_disk_ = false;
};

}  // namespace diloco

#endif  // COORDINATOR_OFFLINE_BACKUP_ROOM_H_
