// Kernel launches, which are checked against the device's limits and not run.
#include <cxxabi.h>

#include <algorithm>
#include <cmath>
#include <cstdint>
#include <cstdlib>
#include <unordered_map>
#include <vector>

#include "tests/null_gpu/driver/null_gpu.h"

namespace null_gpu {
namespace {

struct Kernel {
  std::string name;  // Mangled until the first launch.
  size_t shared_limit = 48 << 10;
  bool loaded = false;
};

thread_local cudaLaunchConfig_t pushed_launch;

// The caller holds the lock.
Kernel& KernelOf(const void* function) {
  static auto* kernels = new std::unordered_map<const void*, Kernel>;
  return (*kernels)[function];
}

void Demangle(std::string& name) {
  if (!name.starts_with("_Z")) return;
  char* plain = abi::__cxa_demangle(name.c_str(), nullptr, nullptr, nullptr);
  if (plain != nullptr) name = plain;
  std::free(plain);
}

bool Within(dim3 size, const int (&limits)[3]) {
  const auto fits = [](int64_t n, int limit) { return n >= 1 && n <= limit; };
  return fits(size.x, limits[0]) && fits(size.y, limits[1]) &&
         fits(size.z, limits[2]);
}

// The trainer reports "out of memory" by filling a step's sums with NaN, so
// this one kernel has an effect. Its arguments are count, value and address.
void FillDoubles(void** arguments) {
  const int count = *static_cast<int*>(arguments[0]);
  const double value = *static_cast<double*>(arguments[1]);
  const std::vector<double> values(std::isnan(value) ? count : 0, value);
  SetContents(*static_cast<void**>(arguments[2]),
              {reinterpret_cast<const char*>(values.data()),
               values.size() * sizeof(double)});
}

}  // namespace

extern "C" {

cudaError_t cudaLaunchKernelExC(const cudaLaunchConfig_t* launch,
                                const void* function, void** arguments) {
  if (const cudaError_t error = UseContext()) return error;
  const auto lock = Lock();
  Kernel& kernel = KernelOf(function);
  Demangle(kernel.name);
  if (Computes()) {
    Log("invalid launch: the host cannot compute %s", kernel.name.c_str());
    return Fail(cudaErrorNotSupported);
  }
  if (!kernel.loaded) {
    const auto code =
        static_cast<size_t>(Setting("NULL_GPU_KERNEL_MB", 0) * 1e6);
    if (const cudaError_t error = Charge(code, CurrentDevice())) return error;
    kernel.loaded = true;
  }
  const cudaDeviceProp device = Properties();
  const dim3 grid = launch->gridDim, block = launch->blockDim;
  const bool valid =
      Within(grid, device.maxGridSize) && Within(block, device.maxThreadsDim) &&
      int64_t{block.x} * block.y * block.z <= device.maxThreadsPerBlock &&
      launch->dynamicSmemBytes <= kernel.shared_limit &&
      IsStreamOf("launch", launch->stream, CurrentDevice());
  Log("%s grid=%u,%u,%u block=%u,%u,%u shared=%zu %s",
      valid ? "kernel" : "invalid launch:", grid.x, grid.y, grid.z, block.x,
      block.y, block.z, launch->dynamicSmemBytes, kernel.name.c_str());
  if (!valid) return Fail(cudaErrorInvalidConfiguration);
  if (kernel.name.find("vectorized_elementwise_kernel<") != std::string::npos &&
      kernel.name.find("FillFunctor<double>") != std::string::npos) {
    FillDoubles(arguments);
  }
  SpendTime(kernel.name);
  return cudaSuccess;
}

cudaError_t cudaFuncSetAttribute(const void* function,
                                 cudaFuncAttribute attribute, int value) {
  if (attribute != cudaFuncAttributeMaxDynamicSharedMemorySize) {
    return cudaSuccess;
  }
  if (static_cast<size_t>(value) > Properties().sharedMemPerBlockOptin) {
    Log("invalid request for %d bytes of shared memory", value);
    return Fail(cudaErrorInvalidValue);
  }
  const auto lock = Lock();
  KernelOf(function).shared_limit = value;
  return cudaSuccess;
}
cudaError_t cudaFuncGetAttributes(cudaFuncAttributes* attributes, const void*) {
  *attributes = {};
  attributes->maxThreadsPerBlock = Properties().maxThreadsPerBlock;
  attributes->numRegs = 32;
  // LibTorch runs its code for 8.6 on a GPU of 8.9.
  attributes->ptxVersion = attributes->binaryVersion =
      10 * Properties().major + std::min(Properties().minor, 6);
  return cudaSuccess;
}
cudaError_t cudaOccupancyMaxActiveBlocksPerMultiprocessorWithFlags(int* blocks,
                                                                   const void*,
                                                                   int, size_t,
                                                                   unsigned) {
  *blocks = 2;
  return cudaSuccess;
}

// NOLINTBEGIN(bugprone-reserved-identifier): nvcc generates calls of these.
void** __cudaRegisterFatBinary(void*) {
  static void* handle = nullptr;
  return &handle;
}
void __cudaRegisterFatBinaryEnd(void**) {}
void __cudaUnregisterFatBinary(void**) {}
char __cudaInitModule(void**) { return 1; }
void __cudaRegisterVar() {}
void __cudaRegisterFunction(void**, const char* function, char*,
                            const char* name) {
  const auto lock = Lock();
  KernelOf(function).name = name;
}
unsigned __cudaPushCallConfiguration(dim3 grid, dim3 block, size_t shared,
                                     cudaStream_t stream) {
  pushed_launch = {grid, block, shared, stream, nullptr, 0};
  return 0;
}
cudaError_t __cudaPopCallConfiguration(dim3* grid, dim3* block, size_t* shared,
                                       cudaStream_t* stream) {
  *grid = pushed_launch.gridDim;
  *block = pushed_launch.blockDim;
  *shared = pushed_launch.dynamicSmemBytes;
  *stream = pushed_launch.stream;
  return cudaSuccess;
}
cudaError_t __cudaGetKernel(const void** kernel, const void* function) {
  *kernel = function;
  return cudaSuccess;
}
cudaError_t __cudaLaunchKernel(const void* function, dim3 grid, dim3 block,
                               void** arguments, size_t shared,
                               cudaStream_t stream) {
  const cudaLaunchConfig_t launch = {grid, block, shared, stream, nullptr, 0};
  return cudaLaunchKernelExC(&launch, function, arguments);
}
// NOLINTEND(bugprone-reserved-identifier)

}  // extern "C"
}  // namespace null_gpu
