// What the trainer needs to know about GPUs besides ATen's operations. The
// product has CUDA; tests put a device of their own in its place. No torch in
// this header.
#ifndef WORKER_TRAIN_GPU_PLATFORM_H_
#define WORKER_TRAIN_GPU_PLATFORM_H_

#include <cstdint>
#include <memory>
#include <string>
#include <vector>

#include "absl/status/statusor.h"
#include "worker/train/collectives.h"
#include "worker/train/cuda/plugin.h"

namespace diloco {

struct GpuInfo {
  std::string name;
  int capability = 0;  // 80 for compute capability 8.0.
  uint64_t memory_bytes = 0;
};

// CUDA versions are numbers such as 13000 for 13.0.
struct GpuDriver {
  int version = 0;
  std::vector<GpuInfo> gpus;
};
std::string CudaVersionText(int version);

// Errors give the cause and the remedy in one line.
class GpuPlatform {
 public:
  virtual ~GpuPlatform() = default;
  // NOT_FOUND when no driver is installed, UNAVAILABLE while it is not ready.
  virtual absl::StatusOr<GpuDriver> Driver() = 0;
  // Loads LibTorch's GPU kernels, and returns their CUDA version.
  virtual absl::StatusOr<int> LoadLibraries() = 0;
  virtual absl::StatusOr<const cuda::Plugin*> LoadPlugin() = 0;
  // Makes a GPU the calling thread's device, and returns ATen's name for it.
  // UNAVAILABLE if the GPU is taken or has a fault.
  virtual absl::StatusOr<std::string> Select(int index) = 0;
  virtual uint64_t PeakMemoryBytes(int index) = 0;
  virtual void ResetPeakMemory(int index) = 0;
  // Frees the device memory that the allocator holds for no tensor.
  virtual void EmptyCache() {}
  // Page-locks host memory for as long as the result lives. If the system
  // refuses, it warns once and returns null, and copies are only slower.
  virtual std::shared_ptr<void> Pin(void* /*memory*/, size_t /*bytes*/) {
    return nullptr;
  }
  // Joins an island's group with the selected GPU.
  virtual absl::StatusOr<std::unique_ptr<Collectives>> Connect(
      const GroupAddress& address) = 0;
};

// As FindInPlugin; an error also says how to build the plug-in.
absl::StatusOr<void*> FindInCudaPlugin(const char* file, const char* symbol);

GpuPlatform& CudaPlatform();
// The platform behind `device: cuda`; initially CudaPlatform().
GpuPlatform*& CurrentGpuPlatform();

}  // namespace diloco

#endif  // WORKER_TRAIN_GPU_PLATFORM_H_
