// Provides the batches of a worker that has no data of its own, from the run's
// text.
#ifndef WORKER_RUNTIME_TEXT_BATCHES_H_
#define WORKER_RUNTIME_TEXT_BATCHES_H_

#include <memory>

#include "worker/data/shard_feeder.h"
#include "worker/runtime/batch_source.h"

namespace diloco {

std::unique_ptr<BatchSource> OpenRunText(const FeederOptions& options);

}  // namespace diloco

#endif  // WORKER_RUNTIME_TEXT_BATCHES_H_
