// Reports the workers that download new versions without catching up.
#ifndef COORDINATOR_RUNTIME_LAG_WATCH_H_
#define COORDINATOR_RUNTIME_LAG_WATCH_H_

#include <cstdint>
#include <map>
#include <string>
#include <vector>

#include "coordinator/runtime/coordinator.h"

namespace diloco {

class LagWatch {
 public:
  // A worker lags if, for kRounds rounds, it takes no step and gets no closer.
  static constexpr uint64_t kRounds = 8;

  // Call it regularly with a fresh status.
  void Observe(const StatusReport& status);
  const std::vector<HealthFinding>& findings() const { return findings_; }

 private:
  // Describes the moment at which a worker last trained or came closest.
  struct Mark {
    uint64_t newest = 0;  // The run's version.
    uint64_t held = 0;    // The worker's version.
    uint64_t steps = 0;
    bool downloading = false;  // A change has arrived since then.
  };

  std::map<std::string, Mark> marks_;
  std::vector<HealthFinding> findings_;
};

}  // namespace diloco

#endif  // COORDINATOR_RUNTIME_LAG_WATCH_H_
