#include "common/transfer/repeat_limiter.h"

#include <vector>

#include "tests/support/catch.h"

namespace diloco {
namespace {

TEST_CASE("repeated events are admitted ever more rarely, with their count") {
  RepeatLimiter limiter;
  std::vector<uint64_t> counts;
  for (int second = 0; second <= 70; ++second) {
    if (const auto count = limiter.Admit("away", absl::Seconds(second)))
      counts.push_back(*count);
  }
  CHECK(counts == std::vector<uint64_t>{0, 9, 19, 39});
  CHECK(limiter.Admit("other", absl::Seconds(71)).has_value());
  CHECK_FALSE(limiter.Admit("away", absl::Seconds(71)).has_value());
  CHECK(limiter.Admit("away", absl::Seconds(132)) == 1);
}

}  // namespace
}  // namespace diloco
