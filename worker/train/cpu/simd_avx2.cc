// Compiled with AVX2 and FMA: a tile takes 12 of the 16 registers.
#include "worker/train/cpu/simd_kernels.h"

namespace diloco::cpu {
namespace {
struct Avx2 {
  using Floats = float __attribute__((vector_size(32)));
  static constexpr int kTileVectors = 2;
};
}  // namespace

const Kernels& Avx2Kernels() {
  static constexpr Kernels kKernels = KernelsFor<Avx2>("AVX2");
  return kKernels;
}

}  // namespace diloco::cpu
