// Turns a Batch into the inputs and targets of a forward pass, for both the
// built-in trainer and the trainer `transformers`.
#ifndef WORKER_SYNC_BATCH_ROWS_H_
#define WORKER_SYNC_BATCH_ROWS_H_

#include <cstdint>

#include "absl/status/status.h"
#include "common/model/model_config.h"
#include "worker/sync/batch.h"

namespace diloco {

// INVALID_ARGUMENT for sizes that do not fit together, windows longer than the
// model's positions, or an id outside the vocabulary (with its place).
absl::Status CheckBatch(const ModelConfig& model, const Batch& batch);

// Predictions that count in windows [first, first + windows).
uint64_t CountedPredictions(const Batch& batch, int64_t first, int64_t windows);

struct BatchDocuments {
  int64_t count = 0;
  int32_t longest = 0;
};
// Writes four arrays for the T predictions in windows [first, first + windows)
// of a checked batch: T ids, T targets (-1 where none counts), T positions, and
// the offsets at which documents begin or end. `out` has room for 4 T + 1.
BatchDocuments FillRows(const Batch& batch, int64_t first, int64_t windows,
                        int32_t* out);

}  // namespace diloco

#endif  // WORKER_SYNC_BATCH_ROWS_H_
