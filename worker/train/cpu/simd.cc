#include "worker/train/cpu/simd.h"

#include "worker/train/cpu/simd_kernels.h"

namespace diloco::cpu {
namespace {
struct Portable {
  using Floats = float __attribute__((vector_size(16)));
  static constexpr int kTileVectors = 2;
};
}  // namespace

int64_t AttentionScratch(int64_t length, int64_t head_dim) {
  constexpr int64_t kPadding = 128;  // More than any tile is wide.
  return (3 * (head_dim + kPadding) + kStrip) * (length + kPadding) +
         2 * kStrip * (head_dim + kBlock + 2 * kPadding);
}

const Kernels& PortableKernels() {
  static constexpr Kernels kKernels = KernelsFor<Portable>("portable");
  return kKernels;
}

#if defined(__x86_64__)
const Kernels& BestKernels() {
  if (!__builtin_cpu_supports("avx2") || !__builtin_cpu_supports("fma")) {
    return PortableKernels();
  }
  return __builtin_cpu_supports("avx512dq") ? Avx512Kernels() : Avx2Kernels();
}
bool HasBf16() { return __builtin_cpu_supports("avx512bf16"); }
bool HasTunedBlas() { return __builtin_cpu_is("intel"); }
#else
const Kernels& BestKernels() { return PortableKernels(); }
bool HasBf16() { return false; }
bool HasTunedBlas() { return true; }
#endif

}  // namespace diloco::cpu
