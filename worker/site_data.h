// Chooses what a native worker trains on: its shards, its private text, or else
// the run's text.
#ifndef WORKER_SITE_DATA_H_
#define WORKER_SITE_DATA_H_

#include <memory>

#include "worker/config.h"
#include "worker/runtime/batch_source.h"
#include "worker/transport/coordinator_port.h"

namespace diloco {

// Returns NOT_FOUND if the worker's settings name files that do not exist.
absl::Status CheckSiteData(const WorkerConfig& config);

// `port` is null before the worker has enrolled. Text cannot be opened then,
// and the result is null.
absl::StatusOr<std::unique_ptr<BatchSource>> OpenSiteData(
    const WorkerConfig& config, CoordinatorPort* port);

}  // namespace diloco

#endif  // WORKER_SITE_DATA_H_
