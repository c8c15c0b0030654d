// Chooses each kernel's element type and load width. `Launcher::Run(device,
// blocks, body)` runs it: on the GPU in the plug-in, on the host in the tests.
#ifndef WORKER_TRAIN_CUDA_DISPATCH_H_
#define WORKER_TRAIN_CUDA_DISPATCH_H_

#include <cstdint>

#include "worker/train/cuda/bodies.h"
#include "worker/train/cuda/plugin.h"

namespace diloco::cuda {

template <typename Launcher>
class Dispatch {
 public:
  static constexpr Plugin Table() { return {Rotate, SwiGlu, CrossEntropy}; }

 private:
  static uintptr_t Address(const void* pointer) {
    return reinterpret_cast<uintptr_t>(pointer);
  }

  // Loads are 128 bits wide if all addresses and lengths allow it. Both are
  // given as the bitwise or of their values.
  template <template <typename, int> class Body, typename Args>
  static const char* Run(Target target, int64_t rows, uintptr_t addresses,
                         int64_t lengths, const Args& args) {
    const bool wide =
        addresses % 16 == 0 && lengths % (target.bf16 ? 8 : 4) == 0;
    if (target.bf16) {
      return wide ? Launcher::Run(target.device, rows, Body<Bf16, 8>{args})
                  : Launcher::Run(target.device, rows, Body<Bf16, 1>{args});
    }
    return wide ? Launcher::Run(target.device, rows, Body<float, 4>{args})
                : Launcher::Run(target.device, rows, Body<float, 1>{args});
  }

  static const char* Rotate(Target target, const RotateArgs& a) {
    return Run<RotateBody>(target, a.tokens, Address(a.x), a.stride | a.half,
                           a);
  }
  static const char* SwiGlu(Target target, const SwiGluArgs& a) {
    return Run<SwiGluBody>(target, a.tokens, Address(a.gate_up) | Address(a.y),
                           a.width, a);
  }
  static const char* CrossEntropy(Target target, const CrossEntropyArgs& a) {
    return Run<CrossEntropyBody>(target, a.rows, Address(a.logits), a.vocab, a);
  }
};

}  // namespace diloco::cuda

#endif  // WORKER_TRAIN_CUDA_DISPATCH_H_
