// Measures how much of the workers' time goes into steps whose progress is
// kept. If much does not, it names the limit and what helps.
#ifndef COORDINATOR_RUNTIME_WAITING_WATCH_H_
#define COORDINATOR_RUNTIME_WAITING_WATCH_H_

#include <cstdint>
#include <map>
#include <optional>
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

  // Returns the finding on the last period or else on the open round. It is
  // empty if all is well.
  const std::string& finding() const {
    return finding_.empty() ? forecast_ : finding_;
  }
  // Returns that period's share of time in kept steps, or 0 before the first.
  double kept_share() const { return kept_share_; }

 private:
  struct Seconds {
    double waited = 0, trained = 0, discarded = 0;
  };
  struct Sample {
    Instant at;
    uint64_t version = 0;  // The version of fragment 0.
    std::map<std::string, Seconds> workers;
    uint64_t bytes_received = 0;
  };

  void Judge(const Policy& policy, const StatusReport& status,
             const Sample& end);

  Sample begin_;
  // The time in outer steps since `begin_`, and since when one is under way.
  absl::Duration aggregating_;
  std::optional<Instant> aggregating_since_;
  double kept_share_ = 0;
  // For each worker, this counts how often since `begin_` a round had updates
  // from others but was waiting for this one.
  std::map<std::string, int> awaited_;
  std::string finding_;
  std::string forecast_;
};

}  // namespace diloco

#endif  // COORDINATOR_RUNTIME_WAITING_WATCH_H_
