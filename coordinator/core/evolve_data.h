// How facts move the data that the coordinator leases (`assignment: leased`):
// what each worker draws, what is folded, what came back. Used by Evolve only.
#ifndef COORDINATOR_CORE_EVOLVE_DATA_H_
#define COORDINATOR_CORE_EVOLVE_DATA_H_

#include <string>

#include "absl/status/status.h"
#include "coordinator/core/facts.h"
#include "coordinator/core/state.h"

namespace diloco {

absl::Status EvolveData(State& state, const DataLeased& fact);
absl::Status EvolveData(State& state, const DataReclaimed& fact);
absl::Status EvolveData(State& state, const TextAssigned& fact);
absl::Status EvolveData(State& state, const TextPrepared& fact);

// A fork leases each file on from where its trunk was.
void ContinueData(State& state, const RunContinued& fact);

// A setting comes into force. The shares of a new mixture are of what is drawn
// from then on.
void PutInForce(State& state, const std::string& key, const std::string& value);

// An update of the worker is in a version: its windows are folded, and what it
// drew before them without handing it in comes back.
void SettleData(State& state, const std::string& worker,
                const UpdateValue& update);

// The worker's next window begins there.
inline void BeginWindowData(WindowState& window, uint64_t start) {
  window.data_start = window.data_planned = start;
}

// Everything that is not settled comes back; what the worker draws next is
// leased anew.
void RevokeData(State& state, const std::string& worker);

// It came without what it held, and draws again from where its updates have
// reached.
void StartDataAgain(State& state, const std::string& worker);

}  // namespace diloco

#endif  // COORDINATOR_CORE_EVOLVE_DATA_H_
