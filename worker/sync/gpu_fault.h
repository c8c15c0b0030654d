// Tells the failures of a GPU from those of the program. The commands use it to
// choose their exit code.
#ifndef WORKER_SYNC_GPU_FAULT_H_
#define WORKER_SYNC_GPU_FAULT_H_

#include <algorithm>

#include "absl/status/status.h"
#include "absl/strings/match.h"

namespace diloco {

// Whether `status` carries a CUDA error that a restart or another GPU may cure,
// such as an ECC error or a GPU that is taken. LibTorch reports these as text.
inline bool IsGpuFault(const absl::Status& status) {
  constexpr const char* kFromCuda[] = {"CUDA error", "CUDA driver error",
                                       "CUDA plug-in:", "cudaGetDeviceCount"};
  // Errors that would recur on any GPU of the same kind.
  constexpr const char* kPermanent[] = {
      "invalid configuration", "invalid argument", "no kernel image",
      "device-side assert",    "INVALID_VALUE",    "NOT_SUPPORTED"};
  const auto mentions = [&](const char* text) {
    return absl::StrContains(status.message(), text);
  };
  return absl::IsInternal(status) && std::ranges::any_of(kFromCuda, mentions) &&
         std::ranges::none_of(kPermanent, mentions);
}

}  // namespace diloco

#endif  // WORKER_SYNC_GPU_FAULT_H_
