// The grammar of the `device` key and the --device flag.
#ifndef WORKER_SYNC_DEVICE_NAME_H_
#define WORKER_SYNC_DEVICE_NAME_H_

#include <optional>

#include "absl/strings/numbers.h"
#include "absl/strings/string_view.h"
#include "absl/strings/strip.h"

namespace diloco {

inline constexpr char kDeviceNames[] = "auto, cpu, cuda or cuda:N";

// The index in "cuda" or "cuda:N"; absent for any other text.
inline std::optional<int> GpuIndex(absl::string_view name) {
  if (name == "cuda") return 0;
  int index = 0;
  if (absl::ConsumePrefix(&name, "cuda:") && absl::SimpleAtoi(name, &index) &&
      index >= 0) {
    return index;
  }
  return std::nullopt;
}

inline bool IsDeviceName(absl::string_view name) {
  return name == "auto" || name == "cpu" || GpuIndex(name).has_value();
}

}  // namespace diloco

#endif  // WORKER_SYNC_DEVICE_NAME_H_
