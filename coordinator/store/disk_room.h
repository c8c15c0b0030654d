// The one check that comes before a command or an automatic export writes its
// files. It keeps them from taking the disk space that a run needs to continue.
#ifndef COORDINATOR_STORE_DISK_ROOM_H_
#define COORDINATOR_STORE_DISK_ROOM_H_

#include <cstdint>
#include <functional>
#include <string>

#include "absl/status/status.h"
#include "common/io/file_system.h"

namespace diloco {

struct RunRoom {
  // It is empty or does not exist if the run is on another machine.
  std::string state_dir;
  // It returns the bytes that must stay free for the run. CheckRoomToWrite
  // calls it only if the files would go to the run's disk.
  std::function<uint64_t()> reserve;
};

// Returns RESOURCE_EXHAUSTED unless `bytes` more fit at `out`, and still leave
// the run its room if both are on one disk. `out` need not exist. The message
// ends with `other_remedy`, such as ", or pass --no-history".
absl::Status CheckRoomToWrite(FileSystem* fs, const std::string& out,
                              uint64_t bytes, const RunRoom& run,
                              const std::string& other_remedy = "");

}  // namespace diloco

#endif  // COORDINATOR_STORE_DISK_ROOM_H_
