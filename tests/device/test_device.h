// A strict stand-in for a GPU, on ATen's PrivateUse1 back end. With
// DILOCO_TEST_DEVICE=1 it takes CUDA's place in any program that links it.
//
// Its addresses fault when the host follows them, new memory holds NaN, and an
// operation that mixes host and device tensors throws. The work itself is done
// by CPU kernels, so it cannot show stream races, CUDA's rounding, or speed.
#ifndef TESTS_DEVICE_TEST_DEVICE_H_
#define TESTS_DEVICE_TEST_DEVICE_H_

#include <cstdint>
#include <set>
#include <string>

#include "worker/train/gpu_platform.h"

namespace diloco::testing {

struct TestDeviceState {
  // The simulated GPU and its faults.
  GpuInfo gpu = {"test device (as A100-SXM4)", 80, 4'000'000'000};
  bool has_plugin = true;
  std::string throwing_op;  // An op such as "aten::_fused_rms_norm".
  std::string wrong_op;     // An op whose first result is 10 % off.

  // The device's counters.
  int64_t ops = 0;
  int64_t syncs = 0;  // Times that the host waited for the device.
  uint64_t uploaded_bytes = 0;
  uint64_t peak_bytes = 0;
  std::set<std::string> op_names;
};
TestDeviceState& TestDevice();

// Registers the back end with ATen, and returns ATen's name for the device.
std::string RegisterTestDevice();
// Counts the Meta device's allocations in `peak_bytes` as well.
void CountMetaMemory();

}  // namespace diloco::testing

#endif  // TESTS_DEVICE_TEST_DEVICE_H_
