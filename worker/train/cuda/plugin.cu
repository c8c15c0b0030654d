// Launches the bodies on a GPU. This file is the only part of the plug-in that
// the tests cannot run without one.
#include <cuda_runtime.h>

#include "worker/train/cuda/dispatch.h"

namespace diloco::cuda {

struct GpuBlock {
  int64_t index;
  float* shared;

  template <typename Function>
  __device__ void Threads(Function function) const {
    function(static_cast<int>(threadIdx.x));
    __syncthreads();
  }
};

template <typename Body>
__global__ void __launch_bounds__(kThreads) Kernel(Body body) {
  __shared__ float shared[2 * kThreads];
  body(GpuBlock{blockIdx.x, shared});
}

struct GpuLauncher {
  template <typename Body>
  static const char* Run(int device, int64_t blocks, Body body) {
    if (cudaSetDevice(device) == cudaSuccess) {
      Kernel<<<static_cast<unsigned>(blocks), kThreads>>>(body);
    }
    const cudaError_t error = cudaGetLastError();
    return error == cudaSuccess ? nullptr : cudaGetErrorString(error);
  }
};

extern "C" const Plugin* DilocoCudaPlugin1() {
  static constexpr Plugin kPlugin = Dispatch<GpuLauncher>::Table();
  return &kPlugin;
}

}  // namespace diloco::cuda
