// Puts the test device behind `device: cuda`, with a plug-in that runs the
// bodies of our CUDA kernels on the host.
#include <cstdlib>

#include "tests/device/on_host.h"
#include "tests/device/test_device.h"

namespace diloco::testing {
namespace {

struct CountingLauncher {
  static const char* Run(int device, int64_t blocks, auto body) {
    ++TestDevice().ops;
    return HostLauncher::Run(device, blocks, body);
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
        cuda::Dispatch<CountingLauncher>::Table();
    if (!TestDevice().has_plugin) return absl::NotFoundError("not built");
    return &kPlugin;
  }
  absl::StatusOr<std::string> Select(int) override {
    return RegisterTestDevice();
  }
  absl::StatusOr<std::unique_ptr<Collectives>> Connect(
      const GroupAddress&) override {
    return absl::UnimplementedError(
        "islands of processes run on the null driver");
  }
  uint64_t PeakMemoryBytes(int) override { return TestDevice().peak_bytes; }
  void ResetPeakMemory(int) override { TestDevice().peak_bytes = 0; }
} test_platform;

}  // namespace

}  // namespace diloco::testing
