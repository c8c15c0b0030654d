// Reports the workers whose heartbeats arrive while their work does not: those
// that keep missing rounds (coordinator/core/stuck_workers.h), and those that
// have been busy for minutes without a step or a transfer to show for it. It
// also reports workers that say that they cannot use the store, their GPU or
// their disk.
#ifndef COORDINATOR_RUNTIME_STUCK_FINDINGS_H_
#define COORDINATOR_RUNTIME_STUCK_FINDINGS_H_

#include <cstdint>
#include <map>
#include <string>
#include <vector>

#include "coordinator/core/soft.h"
#include "coordinator/runtime/coordinator.h"

namespace diloco {

// StuckFindings is not thread-safe.
class StuckFindings {
 public:
  // A worker may be busy without progress for this long, plus the time of ten
  // of its steps.
  static constexpr absl::Duration kLongestStandstill = absl::Minutes(5);

  // Call it regularly with the workers of a fresh status.
  void Observe(const std::vector<WorkerReport>& workers, const Soft& soft,
               Instant now);
  const std::vector<HealthFinding>& findings() const { return findings_; }

 private:
  // Holds a worker's counters from when it last made progress.
  struct Mark {
    Instant at;
    std::string state;
    uint64_t steps = 0, version = 0, bytes = 0;
  };

  std::map<std::string, Mark> marks_;
  std::vector<HealthFinding> findings_;
};

}  // namespace diloco

#endif  // COORDINATOR_RUNTIME_STUCK_FINDINGS_H_
