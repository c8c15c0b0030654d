// A device, the precision it computes in, and the operations chosen for it.
#ifndef WORKER_TRAIN_BACKEND_H_
#define WORKER_TRAIN_BACKEND_H_

#include <string>
#include <vector>

#include "common/base/clock.h"
#include "common/config/run_settings.h"
#include "worker/train/device.h"
#include "worker/train/kernels/ops.h"

namespace diloco {

struct OpCheck {
  std::string name;
  absl::Status result;  // CANCELLED: it is optional, and was not chosen.
};

struct Backend {
  Device device;
  Precision precision = Precision::kFp32;  // What the hardware allows.
  at::TensorOptions activations;           // Device and element type.
  Ops ops;
  std::vector<OpCheck> checks;  // The self-test's results.

  bool gpu() const { return device.gpu.has_value(); }
  uint64_t PeakMemoryBytes() const;
  uint64_t TotalMemoryBytes() const;
  // The denominator of MFU: the published peak of a well-known GPU, and a
  // measured one for any other device.
  double PeakFlops() const;
};

// With `self_test`, a fast operation is used only if it agrees with its
// reference. Each fallback is logged as a warning. `clock` times the
// operations that are used only where they are faster.
Backend MakeBackend(const Device& device, const ModelConfig& model,
                    Precision wanted, bool self_test,
                    const Clock& clock = *Clock::Real());

// Opens the device, sets the process's number of threads, and runs the
// self-test if the device is a GPU. Errors as OpenDevice.
absl::StatusOr<Backend> OpenBackend(const std::string& device, int threads,
                                    const ModelConfig& model, Precision wanted);

}  // namespace diloco

#endif  // WORKER_TRAIN_BACKEND_H_
