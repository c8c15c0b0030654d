// Puts the test device behind `device: cuda`, with a plug-in that runs the
// bodies of our CUDA kernels on the host.
#include <algorithm>
#include <cstdlib>
#include <iterator>

#include "tests/device/test_device.h"
#include "worker/train/cuda/dispatch.h"

namespace diloco::testing {
namespace {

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
    ++TestDevice().ops;
    Translate(body.args);
    float shared[2 * cuda::kThreads];
    for (int64_t i = 0; i < blocks; ++i) {
      std::fill(std::begin(shared), std::end(shared), NAN);
      body(HostBlock{i, shared});
    }
    return nullptr;
  }
};

class TestPlatform final : public GpuPlatform {
 public:
  TestPlatform() {
    if (std::getenv("DILOCO_TEST_DEVICE") != nullptr)
      CurrentGpuPlatform() = this;
  }
  absl::StatusOr<GpuDriver> Driver() override {
    return GpuDriver{13000, {TestDevice().gpu}};
  }
  absl::StatusOr<int> LoadLibraries() override { return 13000; }
  absl::StatusOr<const cuda::Plugin*> LoadPlugin() override {
    static constexpr cuda::Plugin kPlugin =
        cuda::Dispatch<HostLauncher>::Table();
    if (!TestDevice().has_plugin) return absl::NotFoundError("not built");
    return &kPlugin;
  }
  absl::StatusOr<std::string> Select(int) override {
    return RegisterTestDevice();
  }
  uint64_t PeakMemoryBytes(int) override { return TestDevice().peak_bytes; }
} test_platform;

}  // namespace

}  // namespace diloco::testing
