// From a Batch to the tensors of a forward pass. Used by torch_replica.cc and
// evaluator.cc.
#ifndef WORKER_TRAIN_BATCH_TENSORS_H_
#define WORKER_TRAIN_BATCH_TENSORS_H_

#include <cstdint>

#include "worker/sync/batch_rows.h"
#include "worker/train/transformer.h"

namespace diloco {

// A bound on the documents that MakeInputs finds in a window, whatever its ids.
int64_t MostDocumentsPerWindow(const Batch& batch);

// The inputs of windows [first, first + windows) of a checked batch.
Transformer::Inputs MakeInputs(const Batch& batch, int64_t first,
                               int64_t windows, at::Device device);

}  // namespace diloco

#endif  // WORKER_TRAIN_BATCH_TENSORS_H_
