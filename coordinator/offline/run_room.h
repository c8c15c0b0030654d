// Says how much disk space a stored run needs to continue. The commands pass
// that to CheckRoomToWrite.
#ifndef COORDINATOR_OFFLINE_RUN_ROOM_H_
#define COORDINATOR_OFFLINE_RUN_ROOM_H_

#include <cstdint>
#include <string>

#include "coordinator/offline/run_archive.h"
#include "coordinator/store/disk_room.h"

namespace diloco {

// Returns the bytes that must stay free wherever the run continues.
uint64_t RoomToContinue(const RunArchive& archive);

// A backup needs no room where it lies.
RunRoom RoomOfRun(const RunArchive& archive);
// This form reads the journal only if it is asked for the reserve. A run that
// cannot be read has none.
RunRoom RoomOfRun(FileSystem* fs, const std::string& state_dir);

}  // namespace diloco

#endif  // COORDINATOR_OFFLINE_RUN_ROOM_H_
