// The CPU kernels with AVX-512's vector and tile sizes, for any CPU.
#include "worker/train/cpu/simd_kernels.h"

namespace diloco::testing {
namespace {
struct SixteenLanes {
  using Floats = float __attribute__((vector_size(64)));
  static constexpr int kTileVectors = 4;
};
}  // namespace

cpu::Kernels WideKernels() { return cpu::KernelsFor<SixteenLanes>("16 lanes"); }

}  // namespace diloco::testing
