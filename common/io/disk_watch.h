// Measures how long the disk has left a call unanswered. A daemon's heartbeat,
// probes, health and watchdog all follow this one measure. Work of any length
// is no stall while its single calls return.
#ifndef COMMON_IO_DISK_WATCH_H_
#define COMMON_IO_DISK_WATCH_H_

#include <cstdint>
#include <list>
#include <string>

#include "common/base/clock.h"

namespace diloco {

// Starts to watch this process's calls. Until then, none counts as a stall.
void WatchDisk(const std::string& state_dir, absl::Duration limit);

// Describes the oldest call that has taken longer than the limit, or returns
// "". A run can continue without the disks outside its state directory.
enum class Disks { kOfState, kAll };
std::string DiskStall(Disks disks = Disks::kOfState);

// Marks a call for as long as this object lives. `path` must outlive it. A call
// that moves many `bytes` gets the time that a slow disk needs for them.
class DiskCall {
 public:
  explicit DiskCall(const std::string& path, uint64_t bytes = 0);
  // Marks work on mapped files of the state, whose page faults can hang.
  explicit DiskCall(uint64_t mapped_bytes);
  ~DiskCall();
  DiskCall(const DiskCall&) = delete;
  DiskCall& operator=(const DiskCall&) = delete;

  struct Entry {
    const std::string* path;
    Instant began;
    absl::Duration allowance;
  };

 private:
  const bool watched_;
  std::list<Entry>::iterator entry_;
};

}  // namespace diloco

#endif  // COMMON_IO_DISK_WATCH_H_
