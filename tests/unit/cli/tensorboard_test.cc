#include "coordinator/cli/tensorboard.h"

#include <cmath>
#include <string>

#include "absl/strings/escaping.h"
#include "tests/support/catch.h"

namespace diloco {
namespace {

// Returns the message inside one TFRecord frame.
std::string EventInHex(const std::string& frame) {
  return absl::BytesToHexString(frame.substr(12, frame.size() - 16));
}

TEST_CASE("TensorBoard's events keep their bytes, zeros included") {
  const std::string one_second = "09000000000000f03f";
  CHECK(EventInHex(EventFileHeader(1)) ==
        "1a0d627261696e2e4576656e743a32" + one_second);
  CHECK(EventInHex(ScalarEvent(1, 0, {{"a", 0.0}, {"b", std::nan("")}})) ==
        "10002a0a0a080a01611500000000" + one_second);
  const std::string twice = PurgeEvents(1);
  CHECK(EventInHex(twice.substr(twice.size() / 2)) == "3a020801" + one_second);
}

}  // namespace
}  // namespace diloco
