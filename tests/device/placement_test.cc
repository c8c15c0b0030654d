#include "worker/island/placement.h"

#include <cstdlib>
#include <utility>

#include "absl/strings/match.h"
#include "tests/support/catch.h"
#include "tests/support/logged_by.h"
#include "worker/train/gpu_platform.h"

namespace diloco {
namespace {

// Shows two GPUs, which cannot be opened.
class TwoGpus final : public GpuPlatform {
 public:
  absl::StatusOr<GpuDriver> Driver() override {
    return GpuDriver{.gpus = std::vector<GpuInfo>(2)};
  }
  absl::StatusOr<int> LoadLibraries() override { return closed_; }
  absl::StatusOr<const cuda::Plugin*> LoadPlugin() override { return closed_; }
  absl::StatusOr<std::string> Select(int) override { return closed_; }
  uint64_t PeakMemoryBytes(int) override { return 0; }
  void ResetPeakMemory(int) override {}
  absl::StatusOr<std::unique_ptr<Collectives>> Connect(
      const GroupAddress&) override {
    return closed_;
  }

 private:
  const absl::Status closed_ = absl::UnavailableError("closed");
};

TEST_CASE("the warning of idle GPUs advises --ranks only where it counts") {
  TwoGpus gpus;
  GpuPlatform* const before = std::exchange(CurrentGpuPlatform(), &gpus);
  Placement place;
  place.ranks = 2;
  place.one_node = false;
  const auto warn = [&] { WarnOfIdleGpus("cuda", place); };
  setenv("LOCAL_RANK", "0", 1);
  CHECK(absl::StrContains(testing::LoggedBy(warn), "start a process for each"));
  unsetenv("LOCAL_RANK");
  CHECK(absl::StrContains(testing::LoggedBy(warn), "pass --ranks auto"));
  CurrentGpuPlatform() = before;
}

}  // namespace
}  // namespace diloco
