// Keeps two coordinators of one run apart. Callers say which lineage and epoch
// they last saw. One that has seen a later epoch proves that this coordinator
// was superseded, and it then stops.
#ifndef COORDINATOR_RUNTIME_FENCE_H_
#define COORDINATOR_RUNTIME_FENCE_H_

#include <atomic>
#include <string>
#include <vector>

#include "coordinator/runtime/coordinator.h"

namespace diloco {

// Fence is thread-safe.
class Fence {
 public:
  Fence(const CoordinatorOptions& options, const State& state)
      : options_(options),
        fencing_{state.lineage, state.epoch, state.boot_nonce},
        past_lineages_(state.past_lineages) {}

  const Fencing& fencing() const { return fencing_; }
  bool superseded() const { return superseded_; }
  // Returns whether a rollback or a restore has ended `lineage`.
  bool IsPast(const std::string& lineage) const;

  // Checks what a caller last saw. Returns UNAUTHENTICATED for a past lineage,
  // whose workers must join again, and FAILED_PRECONDITION for another run or a
  // later epoch.
  absl::Status Check(const Fencing& fencing);
  // Marks the state directory as superseded and asks the process to exit.
  // Returns the error for the caller that brought the proof. For a run in a
  // store it only returns UNAVAILABLE, because the store decides who leads.
  absl::Status Superseded(const std::string& why);

 private:
  const CoordinatorOptions& options_;
  const Fencing fencing_;
  const std::vector<std::string> past_lineages_;
  std::atomic<bool> superseded_ = false;
};

}  // namespace diloco

#endif  // COORDINATOR_RUNTIME_FENCE_H_
