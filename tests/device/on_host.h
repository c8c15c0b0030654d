// Runs a device's operators and our CUDA kernels on the host. The test device
// and the null driver share this code.
#ifndef TESTS_DEVICE_ON_HOST_H_
#define TESTS_DEVICE_ON_HOST_H_

#include <ATen/core/stack.h>

#include <algorithm>
#include <functional>
#include <map>
#include <vector>

#include "worker/train/cuda/dispatch.h"
#include "worker/train/torch_headers.h"

namespace diloco::testing {

// Returns where the bytes behind a device address lie, and throws for a host
// address. Each device defines it.
void* HostAddress(const void* device_address);

// Host tensors over the bytes of one operation's device tensors. Those that
// share a storage still do, so ATen's checks for overlap keep working.
class Aliases {
 public:
  at::Tensor ToHost(const at::Tensor& tensor) {
    if (tensor.is_cpu()) return tensor;
    for (const auto& [host, device] : pairs_) {
      if (device.is_same(tensor)) return host;
    }
    void* bytes = HostAddress(tensor.storage().data());
    c10::Storage& storage = storages_[bytes];
    if (!storage) {
      storage = c10::Storage({}, tensor.storage().nbytes(),
                             c10::DataPtr(bytes, at::kCPU));
    }
    at::Tensor host = at::empty({0}, tensor.scalar_type())
                          .set_(storage, tensor.storage_offset(),
                                tensor.sizes(), tensor.strides());
    pairs_.emplace_back(host, tensor);
    return host;
  }

  at::Tensor ToDevice(const at::Tensor& result, at::Device where) {
    for (const auto& [host, device] : pairs_) {
      if (!host.is_same(result)) continue;
      TORCH_CHECK(host.sizes() == device.sizes(), "an output was resized");
      return device;
    }
    at::Tensor device = at::empty_strided(result.sizes(), result.strides(),
                                          result.options().device(where));
    ToHost(device).copy_(result);
    return device;
  }

 private:
  std::map<void*, c10::Storage> storages_;
  std::vector<std::pair<at::Tensor, at::Tensor>> pairs_;
};

inline void MapTensors(
    torch::jit::Stack& stack, size_t last,
    const std::function<at::Tensor(const at::Tensor&)>& map) {
  for (auto value = stack.end() - last; value != stack.end(); ++value) {
    if (value->isTensor() && value->toTensor().defined()) {
      *value = map(value->toTensor());
    } else if (value->isTensorList()) {
      std::vector<at::Tensor> list = value->toTensorVector();
      std::transform(list.begin(), list.end(), list.begin(), map);
      *value = list;
    }
  }
}

struct HostBlock {
  int64_t index;
  float* shared;

  // Neighbouring blocks run their threads in opposite orders, so a missing
  // barrier shows in one of them.
  template <typename Function>
  void Threads(Function function) const {
    for (int i = 0; i < cuda::kThreads; ++i) {
      function(index % 2 == 0 ? i : cuda::kThreads - 1 - i);
    }
  }
};

struct HostLauncher {
  template <typename... T>
  static void ToHost(T*&... pointers) {
    ((pointers = static_cast<T*>(HostAddress(pointers))), ...);
  }
  static void Translate(cuda::RotateArgs& a) {
    ToHost(a.x, a.positions, a.cos, a.sin);
  }
  static void Translate(cuda::SwiGluArgs& a) { ToHost(a.gate_up, a.y); }
  static void Translate(cuda::CrossEntropyArgs& a) {
    ToHost(a.logits, a.targets, a.losses);
  }

  template <typename Body>
  static const char* Run(int device, int64_t blocks, Body body) {
    if (device < 0) return nullptr;  // The Meta device has no values.
    if (blocks < 1) return "invalid configuration argument";
    Translate(body.args);
    float shared[2 * cuda::kThreads];
    for (int64_t i = 0; i < blocks; ++i) {
      std::fill(std::begin(shared), std::end(shared), NAN);
      body(HostBlock{i, shared});
    }
    return nullptr;
  }
};

}  // namespace diloco::testing

#endif  // TESTS_DEVICE_ON_HOST_H_
