// RunSettings as serialised bytes, for code that includes no protobuf headers.
#ifndef COMMON_WIRE_SETTINGS_BYTES_H_
#define COMMON_WIRE_SETTINGS_BYTES_H_

#include <string>

#include "absl/status/statusor.h"
#include "common/config/run_settings.h"

namespace diloco {

std::string SerializeRunSettings(const RunSettings& settings);
absl::StatusOr<RunSettings> ParseRunSettings(const std::string& bytes);

}  // namespace diloco

#endif  // COMMON_WIRE_SETTINGS_BYTES_H_
