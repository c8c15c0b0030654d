// The fast operations of a CPU: the kernels of cpu/simd.h on LibTorch's thread
// pool. Activations are fp32. The number of threads does not change a result.
#ifndef WORKER_TRAIN_KERNELS_CPU_OPS_H_
#define WORKER_TRAIN_KERNELS_CPU_OPS_H_

#include "worker/train/cpu/simd.h"
#include "worker/train/kernels/ops.h"

namespace diloco {

// Replaces everything but the matrix products and AdamW.
void UseCpuKernels(const cpu::Kernels& kernels, Ops& ops);
void UseCpuProducts(const cpu::Kernels& kernels, Ops& ops);
// Rounds the inputs of matrix products to bf16, as torch.autocast does.
void UseBf16Products(Ops& ops);

}  // namespace diloco

#endif  // WORKER_TRAIN_KERNELS_CPU_OPS_H_
