// Notices when workers spend much of their time waiting for each other, and
// names the setting that helps.
#ifndef COORDINATOR_RUNTIME_WAITING_WATCH_H_
#define COORDINATOR_RUNTIME_WAITING_WATCH_H_

#include <cstdint>
#include <map>
#include <string>

#include "coordinator/runtime/coordinator.h"

namespace diloco {

class WaitingWatch {
 public:
  // The watch judges periods of at least this many rounds and seconds, because
  // heartbeats report the workers' time in pieces.
  static constexpr uint64_t kRounds = 4;
  static constexpr absl::Duration kPeriod = absl::Seconds(20);

  // Call it with the run's status about once a second.
  void Observe(const Policy& policy, const StatusReport& status, Instant now);

  // Returns the finding on the last period, which is empty if all was well.
  const std::string& finding() const { return finding_; }

 private:
  struct Sample {
    Instant at;
    uint64_t version = 0;                  // It is fragment 0's version.
    std::map<std::string, double> waited;  // These are seconds, by worker.
  };

  void Judge(const Policy& policy, const Sample& end);

  Sample begin_;
  // For each worker, this counts how often since `begin_` a round had updates
  // from others but was waiting for this one.
  std::map<std::string, int> awaited_;
  std::string finding_;
};

}  // namespace diloco

#endif  // COORDINATOR_RUNTIME_WAITING_WATCH_H_
