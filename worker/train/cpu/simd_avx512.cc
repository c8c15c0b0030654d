// Compiled with AVX-512: a tile takes 24 of the 32 registers.
#include "worker/train/cpu/simd_kernels.h"

namespace diloco::cpu {
namespace {
struct Avx512 {
  using Floats = float __attribute__((vector_size(64)));
  static constexpr int kTileVectors = 4;
};
}  // namespace

const Kernels& Avx512Kernels() {
  static constexpr Kernels kKernels = KernelsFor<Avx512>("AVX-512");
  return kKernels;
}

}  // namespace diloco::cpu
