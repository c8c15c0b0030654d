// An AWS credentials file, or the output of a credential_process: refused, or
// it gives both keys or neither.
#include "common/bucket/aws_profile.h"
#include "tests/fuzz/fuzz_input.h"

using namespace diloco;  // NOLINT

extern "C" int LLVMFuzzerTestOneInput(const uint8_t* data, size_t size) {
  const absl::string_view text = fuzz::Text(data, size);
  if (const auto profile = ParseAwsProfile(text, "default"); profile.ok()) {
    const AwsKeys& keys = profile->keys;
    DILOCO_CHECK(keys.id.empty() == keys.secret.empty());
    DILOCO_CHECK(keys.id.find_first_of(" \t\r\n\"'") == std::string::npos);
  }
  if (const auto keys = ParseProcessKeys(text); keys.ok()) {
    DILOCO_CHECK(!keys->id.empty() && !keys->secret.empty());
  }
  return 0;
}
