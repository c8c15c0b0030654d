// Degenerate updates. tests/e2e/spectral_test.py compares ordinary ones with a
// reference.
#include <algorithm>
#include <cmath>
#include <limits>
#include <vector>

#include "tests/support/catch.h"
#include "tests/unit/train/small_model.h"
#include "worker/train/torch_trainer.h"

namespace diloco {
namespace {

std::vector<float> Flattened(int64_t rows, const std::vector<float>& update) {
  const ModelConfig config = testing::SmallConfig();
  const auto replica = testing::Must(MakeTorchReplica(
      config, testing::LayoutOf(config), testing::SmallTrain(), {}));
  // The replica's weights are zero, so the update equals the anchor.
  std::vector<float> flat(update.size());
  testing::Must(replica->ReadFlattened(
      {{0, rows, std::ssize(update) / rows, update.data(), flat.data()}}));
  return flat;
}

TEST_CASE("flattening evens out the singular values at any magnitude") {
  const float scale = GENERATE(1e-30f, 1.0f, 1e25f);
  const std::vector<float> flat = Flattened(3, {9 * scale, 0, 0, -scale, 0, 0});
  REQUIRE(flat[0] / scale == Approx(6.4).epsilon(0.1));
  REQUIRE(flat[3] / scale == Approx(-6.4).epsilon(0.1));
}

TEST_CASE("flattening keeps zero, thin and rank-one updates finite") {
  REQUIRE(Flattened(2, {0, 0, 0, 0}) == std::vector<float>(4));
  for (const int64_t rows : {1, 2}) {
    REQUIRE(Flattened(rows, {3, 4})[1] == Approx(4).epsilon(0.1));
  }
  REQUIRE(Flattened(2, {1, 2, 2, 4})[3] == Approx(4).epsilon(0.1));
}

TEST_CASE("flattening does not hide a value that is not finite") {
  const float bad = GENERATE(std::numeric_limits<float>::infinity(),
                             std::numeric_limits<float>::quiet_NaN());
  REQUIRE_FALSE(
      std::ranges::all_of(Flattened(2, {1, bad, 3, 4}),
                          [](float value) { return std::isfinite(value); }));
}

}  // namespace
}  // namespace diloco
