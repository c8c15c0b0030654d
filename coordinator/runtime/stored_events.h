// Reads the events that the EventLog no longer has back from the journal.
#ifndef COORDINATOR_RUNTIME_STORED_EVENTS_H_
#define COORDINATOR_RUNTIME_STORED_EVENTS_H_

#include <cstdint>
#include <list>
#include <vector>

#include "common/base/mutex.h"
#include "coordinator/runtime/coordinator.h"

namespace diloco {

// StoredEvents is thread-safe. Its memory and the work of one call are bounded.
class StoredEvents {
 public:
  // Returns the first events between the two record numbers, without times.
  // The result is empty if it takes more calls to get as far as `after`.
  absl::StatusOr<std::vector<EventReport>> Read(
      const CoordinatorOptions& options, uint64_t after, uint64_t before);

 private:
  // An event's status depends on all earlier records, so each reader's replay
  // is kept for its next call.
  struct Replay {
    State state;
    uint32_t segment = 1;
    uint64_t offset = 0;
    std::vector<EventReport> page;  // The latest events that led to `state`.

    absl::Status NextPage(const CoordinatorOptions& options, uint64_t before);
  };
  // Removes the furthest replay that still has the event after `after`.
  Replay Take(uint64_t after);

  Mutex mu_;
  std::list<Replay> replays_ ABSL_GUARDED_BY(mu_);  // Latest first.
};

}  // namespace diloco

#endif  // COORDINATOR_RUNTIME_STORED_EVENTS_H_
