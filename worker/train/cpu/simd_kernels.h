// Instantiates the kernels of simd.h for one instruction set. `Isa` names its
// vector type (Floats) and a tile's width in vectors (kTileVectors).
//
// `Isa` must be local to its source file, and the kernels call no inline
// function of the standard library. The linker could otherwise hand code with
// wide instructions to a caller that runs on any CPU.
#ifndef WORKER_TRAIN_CPU_SIMD_KERNELS_H_
#define WORKER_TRAIN_CPU_SIMD_KERNELS_H_

#include "worker/train/cpu/simd.h"
#include "worker/train/cpu/simd_attention.h"
#include "worker/train/cpu/simd_product.h"
#include "worker/train/cpu/simd_rows.h"

namespace diloco::cpu {

template <typename Isa>
constexpr Kernels KernelsFor(const char* name) {
  return {.name = name,
          .product = SimdProduct<Isa>::Product,
          .exercise = SimdProduct<Isa>::Exercise,
          .attend = SimdAttention<Isa>::Forward,
          .attend_backward = SimdAttention<Isa>::Backward,
          .norm = SimdRows<Isa>::Norm,
          .norm_backward = SimdRows<Isa>::NormBackward,
          .rotate = SimdRows<Isa>::Rotate,
          .swiglu = SimdRows<Isa>::SwiGlu,
          .swiglu_backward = SimdRows<Isa>::SwiGluBackward,
          .cross_entropy = SimdRows<Isa>::CrossEntropy,
          .sum_squares = SimdRows<Isa>::SumSquares};
}

}  // namespace diloco::cpu

#endif  // WORKER_TRAIN_CPU_SIMD_KERNELS_H_
