// Provides the batches of a worker that has no data of its own, from the run's
// text.
#ifndef WORKER_RUNTIME_TEXT_BATCHES_H_
#define WORKER_RUNTIME_TEXT_BATCHES_H_

#include <memory>
#include <string>

#include "worker/runtime/batch_source.h"
#include "worker/transport/coordinator_port.h"

namespace diloco {

// The shards lie in `dir`. `port` must outlive the result.
std::unique_ptr<BatchSource> OpenRunText(FileSystem* fs, const std::string& dir,
                                         CoordinatorPort* port);

}  // namespace diloco

#endif  // WORKER_RUNTIME_TEXT_BATCHES_H_
