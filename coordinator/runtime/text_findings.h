// Reports the workers that wait for a text, or cannot prepare some of it.
#ifndef COORDINATOR_RUNTIME_TEXT_FINDINGS_H_
#define COORDINATOR_RUNTIME_TEXT_FINDINGS_H_

#include <map>
#include <set>
#include <string>
#include <vector>

#include "coordinator/core/soft.h"
#include "coordinator/runtime/coordinator.h"

namespace diloco {

// TextFindings is not thread-safe.
class TextFindings {
 public:
  // A text that is merely slow is reported once it has been behind this long.
  static constexpr absl::Duration kSlowAfter = absl::Seconds(30);

  // Call it regularly with the workers of a fresh status.
  void Observe(const Policy& policy, const State& state, const Soft& soft,
               const std::vector<WorkerReport>& workers, Instant now);
  const std::vector<HealthFinding>& findings() const { return findings_; }
  // Returns whether the lack of a text explains the worker's missed rounds.
  bool Excuses(const std::string& worker) const {
    return excused_.contains(worker);
  }

 private:
  std::map<std::string, Instant> waits_since_;
  std::set<std::string> excused_;
  std::vector<HealthFinding> findings_;
};

}  // namespace diloco

#endif  // COORDINATOR_RUNTIME_TEXT_FINDINGS_H_
