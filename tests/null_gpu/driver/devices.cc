// The devices, their contexts and their faults, through the driver's API and
// the runtime's. The texts of errors come from the real runtime.
#include <cuda.h>

#include <cstdint>
#include <cstdio>
#include <cstdlib>
#include <utility>

#include "tests/null_gpu/driver/null_gpu.h"

namespace null_gpu {
namespace {

constexpr int kMaxDevices = 16;

struct Model {
  const char* name;
  int capability;
  int multiprocessors, cache_mb;
  int threads, blocks, shared_kb;  // The limits of one multiprocessor.
};
// Each name has a GPU whose peak the worker knows. Otherwise the worker would
// time large products, which take the host minutes.
constexpr Model kModels[] = {{"H100", 90, 132, 50, 2048, 32, 227},
                             {"RTX 4090 (as L40S)", 89, 128, 72, 1536, 24, 99},
                             {"A100-SXM4", 80, 108, 40, 2048, 32, 163},
                             {"T4 (as L40S)", 75, 40, 4, 1024, 16, 64}};

const Model& ChosenModel() {
  for (const Model& model : kModels) {
    if (model.capability == Setting("NULL_GPU_SM", 90)) return model;
  }
  Log("invalid NULL_GPU_SM: it must be 75, 80, 89 or 90");
  std::abort();
}

bool has_context[kMaxDevices] = {};
thread_local int current_device = 0;
thread_local cudaError_t last_error = cudaSuccess;

int DeviceCount() { return static_cast<int>(Setting("NULL_GPU_COUNT", 1)); }

cudaError_t ErrorIn(const char* variable) {
  return static_cast<cudaError_t>(Setting(variable, 0));
}

cudaError_t CreateContext(int device) {
  const auto lock = Lock();
  const cudaError_t error = ErrorIn("NULL_GPU_CONTEXT_ERROR");
  if (error != cudaSuccess && Setting("NULL_GPU_BAD_DEVICE", device) == device)
    return Fail(error);
  if (!std::exchange(has_context[device], true)) {
    Log("context device=%d", device);
    if (Computes()) LoadHostLibrary();
  }
  return cudaSuccess;
}

// As on a real GPU, this error persists until the process ends.
cudaError_t StickyError() {
  return FaultHasBegun("NULL_GPU_ECC_ERROR_AFTER") ? cudaErrorECCUncorrectable
                                                   : cudaSuccess;
}

int Attribute(cudaDeviceAttr attribute) {
  const cudaDeviceProp device = Properties();
  switch (attribute) {
    case cudaDevAttrComputeCapabilityMajor:
      return device.major;
    case cudaDevAttrComputeCapabilityMinor:
      return device.minor;
    case cudaDevAttrMultiProcessorCount:
      return device.multiProcessorCount;
    case cudaDevAttrMaxSharedMemoryPerBlock:
      return static_cast<int>(device.sharedMemPerBlock);
    case cudaDevAttrMaxSharedMemoryPerBlockOptin:
      return static_cast<int>(device.sharedMemPerBlockOptin);
    case cudaDevAttrMaxSharedMemoryPerMultiprocessor:
      return static_cast<int>(device.sharedMemPerMultiprocessor);
    case cudaDevAttrMaxGridDimX:
      return device.maxGridSize[0];
    case cudaDevAttrWarpSize:
      return device.warpSize;
    default:
      return 0;
  }
}

CUresult Unsupported() { return CUDA_ERROR_NOT_SUPPORTED; }

}  // namespace

int CurrentDevice() { return current_device; }

// The limits are those of the table of compute capabilities in NVIDIA's CUDA
// programming guide.
cudaDeviceProp Properties() {
  const Model& model = ChosenModel();
  cudaDeviceProp device = {};
  std::snprintf(device.name, sizeof(device.name), "Null %s", model.name);
  device.major = model.capability / 10;
  device.minor = model.capability % 10;
  device.multiProcessorCount = model.multiprocessors;
  device.totalGlobalMem = static_cast<size_t>(Setting("NULL_GPU_GB", 80) * 1e9);
  device.l2CacheSize = model.cache_mb << 20;
  device.unifiedAddressing = 1;
  device.warpSize = 32;
  device.maxThreadsPerBlock = 1024;
  device.maxThreadsPerMultiProcessor = model.threads;
  device.maxBlocksPerMultiProcessor = model.blocks;
  device.maxThreadsDim[0] = device.maxThreadsDim[1] = 1024;
  device.maxThreadsDim[2] = 64;
  device.maxGridSize[0] = INT32_MAX;
  device.maxGridSize[1] = device.maxGridSize[2] = 65535;
  device.regsPerBlock = device.regsPerMultiprocessor = 65536;
  device.sharedMemPerBlock = 48 << 10;
  device.sharedMemPerBlockOptin = model.shared_kb << 10;
  device.sharedMemPerMultiprocessor = device.sharedMemPerBlockOptin + 1024;
  return device;
}

cudaError_t Fail(cudaError_t error) { return last_error = error; }

cudaError_t UseContext() {
  if (const cudaError_t error = StickyError()) return Fail(error);
  return CreateContext(current_device);
}

extern "C" {

CUresult cuInit(unsigned) {
  return static_cast<CUresult>(ErrorIn("NULL_GPU_INIT_ERROR"));
}
CUresult cuDriverGetVersion(int* version) {
  *version = CUDA_VERSION;
  return CUDA_SUCCESS;
}
CUresult cuDeviceGetCount(int* count) {
  *count = DeviceCount();
  return CUDA_SUCCESS;
}
CUresult cuDeviceGet(CUdevice* device, int index) {
  *device = index;
  return CUDA_SUCCESS;
}
CUresult cuDeviceGetName(char* name, int size, CUdevice) {
  std::snprintf(name, size, "%s", Properties().name);
  return CUDA_SUCCESS;
}
CUresult cuDeviceTotalMem(size_t* bytes, CUdevice) {
  *bytes = Properties().totalGlobalMem;
  return CUDA_SUCCESS;
}
CUresult cuDeviceGetAttribute(int* value, CUdevice_attribute which, CUdevice) {
  *value = Attribute(static_cast<cudaDeviceAttr>(which));
  return CUDA_SUCCESS;
}
CUresult cuDevicePrimaryCtxGetState(CUdevice device, unsigned* flags,
                                    int* active) {
  const auto lock = Lock();
  *flags = 0;
  *active = has_context[device];
  return CUDA_SUCCESS;
}
CUresult cuCtxGetCurrent(CUcontext* context) {
  *context = reinterpret_cast<CUcontext>(&has_context[current_device]);
  return CUDA_SUCCESS;
}

cudaError_t cudaDriverGetVersion(int* version) {
  *version = CUDA_VERSION;
  return cudaSuccess;
}
cudaError_t cudaRuntimeGetVersion(int* version) {
  *version = CUDART_VERSION;
  return cudaSuccess;
}
cudaError_t cudaGetDriverEntryPointByVersion(
    const char*, void** function, unsigned, unsigned long long,
    cudaDriverEntryPointQueryResult* result) {
  *function = reinterpret_cast<void*>(Unsupported);
  if (result != nullptr) *result = cudaDriverEntryPointSuccess;
  return cudaSuccess;
}
cudaError_t cudaGetDeviceCount(int* count) {
  const cudaError_t error = ErrorIn("NULL_GPU_INIT_ERROR");
  if (error != cudaSuccess) return Fail(error);
  *count = DeviceCount();
  return cudaSuccess;
}
cudaError_t cudaGetDevice(int* device) {
  *device = current_device;
  return cudaSuccess;
}
cudaError_t cudaSetDevice(int device) {
  if (device < 0 || device >= DeviceCount() || device >= kMaxDevices) {
    return Fail(cudaErrorInvalidDevice);
  }
  current_device = device;
  return CreateContext(device);
}
cudaError_t cudaGetDeviceProperties(cudaDeviceProp* properties, int) {
  *properties = Properties();
  return cudaSuccess;
}
cudaError_t cudaDeviceGetAttribute(int* value, cudaDeviceAttr which, int) {
  *value = Attribute(which);
  return cudaSuccess;
}
cudaError_t cudaDeviceGetPCIBusId(char* id, int size, int device) {
  std::snprintf(id, size, "0000:%02x:00.0", device);
  return cudaSuccess;
}
cudaError_t cudaDeviceCanAccessPeer(int* can, int, int) {
  *can = 0;
  return cudaSuccess;
}
cudaError_t cudaPeekAtLastError() { return last_error; }
cudaError_t cudaGetLastError() {
  return std::exchange(last_error, cudaSuccess);
}

}  // extern "C"
}  // namespace null_gpu
