// Moves the journal's old objects into packs, so that their number does not
// grow with the run's age. A new pack absorbs its predecessors while they are
// no longer than it, which leaves about one pack for each doubling of the
// journal.
#ifndef COORDINATOR_REMOTE_JOURNAL_PACKING_H_
#define COORDINATOR_REMOTE_JOURNAL_PACKING_H_

#include <cstdint>

#include "absl/status/statusor.h"
#include "coordinator/remote/journal_objects.h"

namespace diloco {

// The newest objects stay single, so that a standby finds them without a
// listing and a void claim is recognised.
inline constexpr uint64_t kUnpackedObjects = 8;
inline constexpr uint64_t kLeastPackObjects = 16;

// Returns whether a journal of `size` objects needs another pack.
inline bool IsPackDue(uint64_t packed, uint64_t size) {
  return size >= packed + kLeastPackObjects + kUnpackedObjects;
}

struct NewPack {
  uint64_t last = 0;
  // The size of the objects that were in no pack before.
  uint64_t new_bytes = 0;
};

// Writes the pack that is due, and then deletes the packs and the single
// objects that it replaces, except for claims. `survey` must have no gap. A
// leader that has been deposed does no harm by it.
absl::StatusOr<NewPack> WritePack(const JournalObjects& objects,
                                  const JournalSurvey& survey, uint64_t size);

}  // namespace diloco

#endif  // COORDINATOR_REMOTE_JOURNAL_PACKING_H_
