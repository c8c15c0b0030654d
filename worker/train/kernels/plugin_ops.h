// Fast operations on our own CUDA kernels. Each function puts one into the
// table.
#ifndef WORKER_TRAIN_KERNELS_PLUGIN_OPS_H_
#define WORKER_TRAIN_KERNELS_PLUGIN_OPS_H_

#include "worker/train/cuda/plugin.h"
#include "worker/train/kernels/ops.h"

namespace diloco {

void UseRotateKernel(const cuda::Plugin& plugin, Ops& ops);
void UseSwiGluKernel(const cuda::Plugin& plugin, Ops& ops);
void UseCrossEntropyKernel(const cuda::Plugin& plugin, Ops& ops);

}  // namespace diloco

#endif  // WORKER_TRAIN_KERNELS_PLUGIN_OPS_H_
