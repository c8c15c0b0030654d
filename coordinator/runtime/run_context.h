// Holds what recovery and all parts of a running coordinator share.
#ifndef COORDINATOR_RUNTIME_RUN_CONTEXT_H_
#define COORDINATOR_RUNTIME_RUN_CONTEXT_H_

#include <memory>

#include "coordinator/runtime/aggregator.h"
#include "coordinator/runtime/coordinator.h"
#include "coordinator/runtime/coordinator_metrics.h"
#include "coordinator/runtime/model_keeper.h"
#include "coordinator/runtime/pruner.h"
#include "coordinator/runtime/settings.h"

namespace diloco {

class StoreAggregator;

struct RunContext {
  explicit RunContext(CoordinatorOptions given);

  // Logs an unrecoverable error and ends the process. It returns only in tests.
  void Fatal(const absl::Status& status) const;
  // Returns the bytes that an outer step of all fragments writes to the local
  // disk, including a snapshot.
  uint64_t StepBytes() const;

  const CoordinatorOptions options;
  const Instant started_at;
  std::unique_ptr<FileLock> lock;  // The lock on the state directory.

  // The next group of members is thread-safe.
  VersionStore versions;
  SpoolStore spools;
  CoordinatorMetrics metrics;
  ModelKeeper keeper;

  // After recovery, only the sequencer's thread uses this.
  Settings settings;

  // After recovery, only the StepQueue's thread uses these, apart from the
  // aggregator's thread-safe methods.
  const std::unique_ptr<Aggregator> aggregator;
  Pruner pruner;

  // A pointer to `aggregator` for a run in a store; null otherwise.
  StoreAggregator* const store;
};

}  // namespace diloco

#endif  // COORDINATOR_RUNTIME_RUN_CONTEXT_H_
