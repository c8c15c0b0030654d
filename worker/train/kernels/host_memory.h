// fp32 tensors in host memory. malloc returns large blocks to the kernel, so
// every step would fault its activations in again; this cache keeps them.
#ifndef WORKER_TRAIN_KERNELS_HOST_MEMORY_H_
#define WORKER_TRAIN_KERNELS_HOST_MEMORY_H_

#include "worker/train/torch_headers.h"

namespace diloco {

// An uninitialised tensor whose memory goes back to the cache. Thread-safe.
at::Tensor CachedHostTensor(at::IntArrayRef sizes);
// Frees the cached blocks that were not used since the previous call.
void TrimHostCache();

}  // namespace diloco

#endif  // WORKER_TRAIN_KERNELS_HOST_MEMORY_H_
