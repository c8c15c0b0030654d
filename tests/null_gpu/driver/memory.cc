// Allocations and copies. Device memory has addresses but no pages, so a model
// of any size fits and the host faults if it touches one. A device that
// computes keeps the contents at other addresses.
#include <cuda.h>
#include <sys/mman.h>

#include <algorithm>
#include <array>
#include <cstdint>
#include <cstring>
#include <map>
#include <optional>
#include <utility>

#include "tests/null_gpu/driver/null_gpu.h"

namespace null_gpu {
namespace {

constexpr int kPinned = -1;
// The trainer ends a step by reading these sums, of which the first is the
// loss.
using StepSums = std::array<double, 5>;

struct Allocation {
  const char* end;
  int device;  // The GPU's index, or kPinned.
  ptrdiff_t to_contents = 0;
};

struct Memory {
  std::map<const char*, Allocation> allocations;
  std::map<int, size_t> used;
  std::map<const void*, std::string> contents;
  int steps_read = 0;
};

// Never destroyed: LibTorch frees memory while the process exits.
Memory& TheMemory() {
  static auto* memory = new Memory;
  return *memory;
}

std::optional<Allocation> AllocationOf(const void* pointer) {
  const auto lock = Lock();
  const auto& all = TheMemory().allocations;
  auto found = all.upper_bound(static_cast<const char*>(pointer));
  if (found == all.begin() || pointer >= (--found)->second.end) return {};
  return found->second;
}

int DeviceOf(const void* pointer) {
  return AllocationOf(pointer).value_or(Allocation{nullptr, kPinned}).device;
}

bool IsPinned(const void* pointer) {
  return AllocationOf(pointer) && DeviceOf(pointer) == kPinned;
}

const char* PlaceOf(const void* pointer) {
  if (DeviceOf(pointer) != kPinned) return "device";
  return IsPinned(pointer) ? "pinned" : "pageable";
}

void* Map(size_t bytes, bool accessible) {
  return mmap(nullptr, bytes, accessible ? PROT_READ | PROT_WRITE : PROT_NONE,
              MAP_PRIVATE | MAP_ANONYMOUS | MAP_NORESERVE, -1, 0);
}

cudaError_t Allocate(void** pointer, size_t bytes, int device) {
  if (const cudaError_t error = UseContext()) return error;
  const auto lock = Lock();
  if (const cudaError_t error = Charge(bytes, device)) return error;
  *pointer = Map(bytes, device == kPinned);
  if (*pointer == MAP_FAILED) return Fail(cudaErrorMemoryAllocation);
  const char* begin = static_cast<char*>(*pointer);
  TheMemory().allocations[begin] = {begin + bytes, device};
  if (Computes() && device != kPinned) {
    void* contents = Map(bytes, true);
    if (contents == MAP_FAILED) return Fail(cudaErrorMemoryAllocation);
    std::memset(contents, 0xff, bytes);  // New memory reads as NaN.
    TheMemory().allocations[begin].to_contents =
        static_cast<char*>(contents) - begin;
  }
  Log("malloc device=%d bytes=%zu used=%zu", device, bytes,
      TheMemory().used[device]);
  return cudaSuccess;
}

// Unless the device computes, values are about 1 in both bf16 and fp32, so
// every fast operation equals its reference. The loss falls from step to step.
void ReadFromDevice(char* to, const void* from, size_t bytes) {
  const auto lock = Lock();
  const auto known = TheMemory().contents.extract(from);
  if (Computes()) {
    std::memcpy(to, BytesAt(from), bytes);
    if (bytes == sizeof(StepSums)) EndStepAtNextSync();
  } else if (known && known.mapped().size() == bytes) {
    known.mapped().copy(to, bytes);
  } else if (bytes == sizeof(StepSums)) {
    StepSums sums;
    sums.fill(1e4 / (100 + ++TheMemory().steps_read));
    std::memcpy(to, sums.data(), bytes);
    EndStepAtNextSync();
  } else {
    constexpr uint16_t kBf16One = 0x3f80;
    std::fill_n(reinterpret_cast<uint16_t*>(to), bytes / 2, kBf16One);
    if (bytes % 2 != 0) to[bytes - 1] = 1;
  }
}

}  // namespace

cudaError_t Charge(size_t bytes, int device) {
  const auto lock = Lock();
  size_t& used = TheMemory().used[device];
  if (device != kPinned && used + bytes > Properties().totalGlobalMem) {
    Log("full device=%d bytes=%zu", device, bytes);
    return Fail(cudaErrorMemoryAllocation);
  }
  used += bytes;
  return cudaSuccess;
}

bool IsOnDevice(const char* user, const void* pointer, size_t bytes,
                int device) {
  const std::optional<Allocation> found = AllocationOf(pointer);
  if (bytes == 0 || (found && found->device == device &&
                     static_cast<const char*>(pointer) + bytes <= found->end)) {
    return true;
  }
  Log("invalid %s: %zu bytes at %p are not on device %d", user, bytes, pointer,
      device);
  return false;
}

char* BytesAt(const void* pointer) {
  const std::optional<Allocation> found = AllocationOf(pointer);
  return static_cast<char*>(const_cast<void*>(pointer)) +
         (found ? found->to_contents : 0);
}

void SetContents(const void* pointer, std::string bytes) {
  const auto lock = Lock();
  TheMemory().contents[pointer] = std::move(bytes);
}

extern "C" {

cudaError_t cudaMalloc(void** pointer, size_t bytes) {
  return Allocate(pointer, bytes, CurrentDevice());
}
cudaError_t cudaHostAlloc(void** pointer, size_t bytes, unsigned) {
  return Allocate(pointer, bytes, kPinned);
}
cudaError_t cudaFree(void* pointer) {
  if (const cudaError_t error = UseContext()) return error;
  if (pointer == nullptr) return cudaSuccess;
  const auto lock = Lock();
  const auto found =
      TheMemory().allocations.extract(static_cast<char*>(pointer));
  if (!found) {
    Log("invalid free: %p is not an allocation", pointer);
    return Fail(cudaErrorInvalidValue);
  }
  const size_t bytes = found.mapped().end - found.key();
  Log("free device=%d bytes=%zu", found.mapped().device, bytes);
  TheMemory().used[found.mapped().device] -= bytes;
  FinishCopies();  // A real driver waits for the device here.
  munmap(pointer, bytes);
  if (const ptrdiff_t offset = found.mapped().to_contents)
    munmap(static_cast<char*>(pointer) + offset, bytes);
  return cudaSuccess;
}
cudaError_t cudaFreeHost(void* pointer) { return cudaFree(pointer); }

CUresult cuMemHostRegister(void* pointer, size_t bytes, unsigned) {
  if (const double error = Setting("NULL_GPU_PIN_ERROR", 0); error != 0) {
    return static_cast<CUresult>(error);
  }
  const auto lock = Lock();
  const char* begin = static_cast<char*>(pointer);
  if (AllocationOf(begin) || AllocationOf(begin + bytes - 1)) {
    Log("invalid pin: %p is pinned already", pointer);
    return CUDA_ERROR_HOST_MEMORY_ALREADY_REGISTERED;
  }
  TheMemory().allocations[begin] = {begin + bytes, kPinned};
  Log("pin bytes=%zu", bytes);
  return CUDA_SUCCESS;
}
CUresult cuMemHostUnregister(void* pointer) {
  const auto lock = Lock();
  FinishCopies();
  if (TheMemory().allocations.erase(static_cast<char*>(pointer)) == 1) {
    return CUDA_SUCCESS;
  }
  Log("invalid unpin: %p is not pinned", pointer);
  return CUDA_ERROR_HOST_MEMORY_NOT_REGISTERED;
}
// The runtime's errors have the numbers of the driver's.
cudaError_t cudaHostRegister(void* pointer, size_t bytes, unsigned flags) {
  const CUresult error = cuMemHostRegister(pointer, bytes, flags);
  return error ? Fail(static_cast<cudaError_t>(error)) : cudaSuccess;
}
cudaError_t cudaHostUnregister(void* pointer) {
  return static_cast<cudaError_t>(cuMemHostUnregister(pointer));
}

cudaError_t cudaMemGetInfo(size_t* free, size_t* total) {
  const auto lock = Lock();
  *total = Properties().totalGlobalMem;
  *free = *total - TheMemory().used[CurrentDevice()];
  return UseContext();
}
cudaError_t cudaPointerGetAttributes(cudaPointerAttributes* attributes,
                                     const void* pointer) {
  *attributes = {};
  if (const std::optional<Allocation> found = AllocationOf(pointer)) {
    attributes->type =
        found->device == kPinned ? cudaMemoryTypeHost : cudaMemoryTypeDevice;
    attributes->device = std::max(found->device, 0);
  }
  return cudaSuccess;
}

cudaError_t cudaMemcpyAsync(void* to, const void* from, size_t bytes,
                            cudaMemcpyKind, cudaStream_t) {
  if (const cudaError_t error = UseContext()) return error;
  Log("copy from=%s to=%s bytes=%zu", PlaceOf(from), PlaceOf(to), bytes);
  for (const void* side : {from, static_cast<const void*>(to)}) {
    const int device = DeviceOf(side);
    if (AllocationOf(side) && !IsOnDevice("copy", side, bytes, device)) {
      return Fail(cudaErrorInvalidValue);
    }
  }
  const auto lock = Lock();
  if (IsPinned(to)) LiftGuard(to, bytes);
  if (DeviceOf(to) != kPinned) {
    if (Computes()) std::memmove(BytesAt(to), BytesAt(from), bytes);
    if (IsPinned(from)) GuardSource(from, bytes);
  } else if (DeviceOf(from) != kPinned) {
    ReadFromDevice(static_cast<char*>(to), from, bytes);
    if (IsPinned(to)) GuardDestination(to, bytes);
  } else {
    if (IsPinned(from)) LiftGuard(from, bytes);
    std::memcpy(to, from, bytes);
  }
  return cudaSuccess;
}
cudaError_t cudaMemcpy(void* to, const void* from, size_t bytes,
                       cudaMemcpyKind kind) {
  const cudaError_t error = cudaMemcpyAsync(to, from, bytes, kind, nullptr);
  return error != cudaSuccess ? error : cudaStreamSynchronize(nullptr);
}
cudaError_t cudaMemsetAsync(void* pointer, int value, size_t bytes,
                            cudaStream_t) {
  if (const cudaError_t error = UseContext()) return error;
  Log("memset bytes=%zu", bytes);
  if (!IsOnDevice("memset", pointer, bytes, CurrentDevice()))
    return Fail(cudaErrorInvalidValue);
  if (Computes()) std::memset(BytesAt(pointer), value, bytes);
  return cudaSuccess;
}
cudaError_t cudaMemset(void* pointer, int value, size_t bytes) {
  return cudaMemsetAsync(pointer, value, bytes, nullptr);
}

}  // extern "C"
}  // namespace null_gpu
