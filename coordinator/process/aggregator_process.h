// Implements `diloco-coordinator --aggregator`, a stateless process that
// validates and aggregates slices for the coordinator of a run in a store.
#ifndef COORDINATOR_PROCESS_AGGREGATOR_PROCESS_H_
#define COORDINATOR_PROCESS_AGGREGATOR_PROCESS_H_

#include <string>

#include "absl/status/status.h"

namespace diloco {

// Each flag may be empty. A join token in the environment also gives the
// coordinator's address.
struct AggregatorFlags {
  std::string coordinator, name, credentials;
};

// Runs tasks until a stop is requested. Returns INVALID_ARGUMENT for wrong
// flags.
absl::Status RunAggregator(const AggregatorFlags& flags);

}  // namespace diloco

#endif  // COORDINATOR_PROCESS_AGGREGATOR_PROCESS_H_
