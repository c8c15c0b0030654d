// Converts RunSettings to their message and back. A worker gets them when it
// joins, and with every view.
#ifndef COMMON_WIRE_SETTINGS_CODEC_H_
#define COMMON_WIRE_SETTINGS_CODEC_H_

#include "absl/status/statusor.h"
#include "common/config/run_settings.h"
#include "diloco/v1/model.pb.h"

namespace diloco {

void EncodeRunSettings(const RunSettings& settings, v1::RunSettings* out);

// Returns INVALID_ARGUMENT for a value that is out of range, or that only a
// newer build knows. The error names the field, and the worker must not guess.
absl::StatusOr<RunSettings> DecodeRunSettings(const v1::RunSettings& settings);

// Field lists convert the settings as the functions above do.
inline void ToWire(const RunSettings& from, v1::RunSettings* to) {
  EncodeRunSettings(from, to);
}
absl::Status FromWire(const v1::RunSettings& from, RunSettings* to);

}  // namespace diloco

#endif  // COMMON_WIRE_SETTINGS_CODEC_H_
