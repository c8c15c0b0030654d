// The CPU's fp32 kernels. Each runs on the calling thread; cpu_ops.cc spreads
// them over cores. The kernels are written once, for any vector width
// (simd_kernels.h), and compiled for each instruction set. No torch here.
#ifndef WORKER_TRAIN_CPU_SIMD_H_
#define WORKER_TRAIN_CPU_SIMD_H_

#include <cstdint>

namespace diloco::cpu {

// Element (i, j) is data[i * row + j * column]. One of the strides is 1.
struct Matrix {
  const float* data = nullptr;
  int64_t row = 0;
  int64_t column = 1;
};

// Contiguous rows that lie `row` elements apart.
struct Rows {
  float* data = nullptr;
  int64_t row = 0;
};

// A block of this many rows and columns of a product's right side is packed at
// a time. Its 256 KiB stay in the L2 cache.
inline constexpr int64_t kBlock = 256;
// The rows of a product's left side, or the queries, that are handled together.
inline constexpr int64_t kStrip = 48;
inline constexpr int64_t kProductScratch = kBlock * (kBlock + kStrip);
// The floats of scratch space that attention needs for one head.
int64_t AttentionScratch(int64_t length, int64_t head_dim);

// One query head of one document, with the keys and values that it reads.
struct Head {
  int64_t length = 0;
  int64_t dim = 0;
  Rows q, k, v, out;
  // The log of the sum of each query's exponentiated scores.
  float* log_sum = nullptr;
};
struct HeadGradients {
  Rows out, q, k, v;
};

struct Kernels {
  const char* name;
  // out[m, n] = a[m, k] b[k, n] + addend, with n <= kBlock. The addend may be
  // null or `out` itself.
  void (*product)(int64_t m, int64_t n, int64_t k, Matrix a, Matrix b,
                  Rows addend, Rows out, float* scratch);
  // Multiplies in the L1 cache at the core's peak rate, and returns the FLOPs.
  // `scratch` holds kProductScratch zeros.
  double (*exercise)(float* scratch);
  void (*attend)(const Head& head, float* scratch);
  void (*attend_backward)(const Head& head, const HeadGradients& d,
                          float* scratch);
  // The rest handle one row. This one returns 1 / rms(x).
  float (*norm)(int64_t n, const float* x, const float* w, float eps, float* y);
  // Adds to dw, and sets dx to the gradient plus `residual` (which may be
  // null).
  void (*norm_backward)(int64_t n, const float* dy, const float* x,
                        const float* w, float rstd, const float* residual,
                        float* dx, float* dw);
  void (*rotate)(int64_t heads, int64_t half, const float* cos,
                 const float* sin, float sign, float* x);
  void (*swiglu)(int64_t n, const float* gate_up, float* out);
  void (*swiglu_backward)(int64_t n, const float* dy, float* gate_up);
  // Works like Ops::cross_entropy.
  void (*cross_entropy)(int64_t n, int32_t target, float z_factor, float scale,
                        float* logits, float* losses);
  double (*sum_squares)(int64_t n, const float* x);
};

const Kernels& PortableKernels();
// The AVX kernels exist on x86-64 only, and need a CPU that has the
// instructions.
const Kernels& Avx2Kernels();
const Kernels& Avx512Kernels();
const Kernels& BestKernels();

// Whether the CPU multiplies bf16 matrices in hardware.
bool HasBf16();
// Whether LibTorch's BLAS is tuned for this CPU. On x86-64 it is MKL, which is
// tuned for Intel's only.
bool HasTunedBlas();

}  // namespace diloco::cpu

#endif  // WORKER_TRAIN_CPU_SIMD_H_
