// Keeps a round from opening unless its files will fit on the disk, and asks
// for old files to be deleted when they will not.
#ifndef COORDINATOR_RUNTIME_SPACE_GUARD_H_
#define COORDINATOR_RUNTIME_SPACE_GUARD_H_

#include <cstdint>
#include <optional>
#include <string>

#include "common/base/mutex.h"
#include "coordinator/runtime/step_queue.h"

namespace diloco {

// Only the sequencer's thread may use this class, except for alarm().
class SpaceGuard {
 public:
  SpaceGuard(const RunContext& run, const Sequencer& sequencer,
             StepQueue& steps)
      : run_(run), sequencer_(sequencer), steps_(steps) {}

  // Returns the bytes that one more round may write: an update from each
  // worker, the change, and a snapshot, since any round may have to write one.
  uint64_t RoundBytes() const;
  // Returns the room without which the run cannot continue. That is a round's,
  // and two earlier snapshots.
  uint64_t LeastBytes() const { return WantedBytes() + 2 * run_.StepBytes(); }
  // Asks the StepQueue to free enough space for a round plus keep.free_space.
  void RequestRoom();
  // Returns why that much space is not free, or "" if it is. It also requests
  // room if the shortage holds up the next round, or if `uploads_fail`.
  std::string NoRoom(bool uploads_fail);
  // Returns whether the fragment's snapshot fits on the disk, but the next few
  // rounds might not. Its outer step should then write a snapshot, so that the
  // earlier uploads can be deleted.
  bool IsShort(uint32_t fragment);

  // Returns NoRoom's message once deleting files has not helped, and ""
  // otherwise. This method is thread-safe.
  std::string alarm() const;

 private:
  uint64_t WantedBytes() const {
    return RoundBytes() + run_.options.keep_free_bytes;
  }
  uint64_t FreeBytes(bool fresh);

  const RunContext& run_;
  const Sequencer& sequencer_;
  StepQueue& steps_;
  uint64_t free_bytes_ = UINT64_MAX;
  std::optional<Instant> free_read_at_;
  std::optional<Instant> room_asked_at_;

  mutable Mutex mu_;
  std::string alarm_ ABSL_GUARDED_BY(mu_);
};

}  // namespace diloco

#endif  // COORDINATOR_RUNTIME_SPACE_GUARD_H_
