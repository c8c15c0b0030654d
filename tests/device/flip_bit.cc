// For diloco-test-worker: DILOCO_TEST_FLIP_BIT_AT_VERSION=N flips the lowest
// bit of one value of the worker's global model right after version N was
// applied.
#include <bit>
#include <cstdlib>
#include <vector>

#include "common/base/logging.h"
#include "worker/run_command.h"

namespace diloco::testing {
namespace {

void FlipBit(uint64_t version, Trainer& trainer) {
  const char* wanted = std::getenv("DILOCO_TEST_FLIP_BIT_AT_VERSION");
  if (wanted == nullptr || wanted != std::to_string(version)) return;
  std::vector<float> values(trainer.layout().fragments[0].elements);
  DILOCO_CHECK(trainer.ReadAnchor(0, absl::MakeSpan(values)).ok());
  values[0] = std::bit_cast<float>(std::bit_cast<uint32_t>(values[0]) ^ 1);
  DILOCO_CHECK(trainer.Load(0, values).ok());
}

[[maybe_unused]] const auto installed = after_apply_hook = FlipBit;

}  // namespace

}  // namespace diloco::testing
