#include "common/wire/settings_bytes.h"

#include "common/wire/settings_codec.h"

namespace diloco {

std::string SerializeRunSettings(const RunSettings& settings) {
  v1::RunSettings message;
  EncodeRunSettings(settings, &message);
  return message.SerializeAsString();
}

absl::StatusOr<RunSettings> ParseRunSettings(const std::string& bytes) {
  v1::RunSettings message;
  if (message.ParseFromString(bytes)) return DecodeRunSettings(message);
  return absl::InvalidArgumentError("the run's settings do not parse");
}

}  // namespace diloco
