// The interface of libdiloco_cuda.so, which holds our own CUDA kernels. It
// depends on neither LibTorch nor its CUDA version, so any nvcc can build it.
// Pointers are device addresses. Kernels run on the default stream, as all of
// the trainer's work does.
#ifndef WORKER_TRAIN_CUDA_PLUGIN_H_
#define WORKER_TRAIN_CUDA_PLUGIN_H_

#include <cstdint>

namespace diloco::cuda {

struct Target {
  int device = 0;
  bool bf16 = false;  // The type behind the void pointers; otherwise fp32.
};

// The operations are those of kernels/ops.h.
struct RotateArgs {
  void* x;  // [tokens, heads, 2 * half], with tokens `stride` elements apart.
  int64_t tokens, stride, heads, half;
  const int32_t* positions;
  const float* cos;
  const float* sin;
  float sign;
};

struct SwiGluArgs {
  void* gate_up;  // [tokens, 2 * width].
  void* y;        // [tokens, width]: the result, or its gradient.
  int64_t tokens, width;
  bool backward;
};

struct CrossEntropyArgs {
  void* logits;
  int64_t rows, vocab;
  const int32_t* targets;
  float z_factor, scale;
  float* losses;  // [rows, 2].
};

// Each returns null, or CUDA's text for a launch that failed.
struct Plugin {
  const char* (*rotate)(Target, const RotateArgs&);
  const char* (*swiglu)(Target, const SwiGluArgs&);
  const char* (*cross_entropy)(Target, const CrossEntropyArgs&);
};

// A function that returns a `const Plugin*`. Its number changes with this file.
inline constexpr char kPluginEntry[] = "DilocoCudaPlugin1";

}  // namespace diloco::cuda

#endif  // WORKER_TRAIN_CUDA_PLUGIN_H_
