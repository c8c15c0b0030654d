// The int4 codec: its format by hand, its error, and odd values.
#include <bit>
#include <cmath>
#include <limits>
#include <random>

#include "common/tensor/codec.h"
#include "tests/support/catch.h"
#include "tests/unit/tensor/codec_test_util.h"
#include "tests/unit/tensor/part_test_util.h"

namespace diloco {
namespace {

std::vector<float> ThroughInt4(const std::vector<float>& values) {
  return Decoded(Codec::kInt4, Encoded(Codec::kInt4, values), values.size());
}

TEST_CASE("int4: the largest value takes the code -8, whatever its sign") {
  CHECK(EncodedBytes(Codec::kInt4, 64) == 34);
  CHECK(EncodedBytes(Codec::kInt4, 65) == 37);
  const std::vector<float> values = {8, -7.6F, 2.5F, 0.4F, -3.5F};
  // The scale is -1, and the codes are -8, 7, -2, 0 and 4.
  CHECK(Encoded(Codec::kInt4, values) == std::string("\x80\xbf\x80\xcf\x06"));
  CHECK(ThroughInt4(values) == std::vector<float>{8, -7, 2, 0, -4});
  CHECK(ThroughInt4({-8, 7.6F, 1}) == std::vector<float>{-8, 7, 1});
  CHECK(std::bit_cast<uint32_t>(ThroughInt4({1, 0})[1]) == 0);
}

TEST_CASE("int4: a value moves by half a step, or one at the short end") {
  std::mt19937 random(GENERATE(1, 2, 3, 4));
  std::vector<float> values(1 + random() % 5000);
  std::normal_distribution<float> normal;
  const int exponent = static_cast<int>(random() % 200) - 90;
  for (float& value : values) value = std::ldexp(normal(random), exponent);
  const std::vector<float> back = ThroughInt4(values);
  for (size_t i = 0; i < values.size(); ++i) {
    float peak = 0;
    for (size_t j = i / 64 * 64; j < std::min(values.size(), i / 64 * 64 + 64);
         ++j)
      peak = std::max(peak, std::abs(values[j]));
    const float step = 1.008F * peak / 8;  // The scale is rounded up to bf16.
    const bool short_end = std::abs(values[i]) > 7.5F * peak / 8;
    REQUIRE(std::abs(back[i] - values[i]) <= (short_end ? step : step / 2));
  }
  CHECK(!FindBadScale(Codec::kInt4, Encoded(Codec::kInt4, values),
                      values.size()));
}

TEST_CASE("int4: normal values lose a quarter of what they lose in E3M0") {
  std::mt19937 random(GENERATE(7));
  std::normal_distribution<float> normal;
  std::vector<float> values(1 << 16);
  for (float& value : values) value = normal(random);
  const auto error = [&](Codec codec) {
    const auto back = Decoded(codec, Encoded(codec, values), values.size());
    double sum = 0;
    for (size_t i = 0; i < values.size(); ++i)
      sum += std::pow(back[i] - values[i], 2);
    return sum / static_cast<double>(values.size());
  };
  CHECK(error(Codec::kInt4) < 0.01);
  CHECK(error(Codec::kInt4) < error(Codec::kE3m0) / 4);
}

TEST_CASE("int4: tiny blocks become zero, and huge ones NaN") {
  CHECK(ThroughInt4({0x1.fffffep-101F, 0}) == std::vector<float>{0, 0});
  for (const float value : {0x1p-100F, -0x1.fffffep119F}) {
    CHECK(ThroughInt4({value})[0] / value == Approx(1));
    CHECK(!FindBadScale(Codec::kInt4, Encoded(Codec::kInt4, {value}), 1));
  }
  for (const float bad : {std::numeric_limits<float>::quiet_NaN(),
                          -std::numeric_limits<float>::infinity(), 0x1p120F}) {
    std::vector<float> values = Bells(200);
    values[70] = bad;
    const std::vector<float> back = ThroughInt4(values);
    for (size_t i = 0; i < values.size(); ++i)
      REQUIRE(std::isnan(back[i]) == (i / 64 == 1));
    CHECK(FindBadScale(Codec::kInt4, Encoded(Codec::kInt4, values), 200)
              .value_or(BadScale())
              .index == 64);
  }
}

TEST_CASE("int4: scales that no encoder writes are found") {
  std::string bytes = Encoded(Codec::kInt4, Bells(200));
  PutLe(&bytes, 68, GENERATE(0x8000U, 0x0001U, 0x7f80U, 0xff80U, 0xfa80U), 2);
  CHECK(FindBadScale(Codec::kInt4, bytes, 200).value_or(BadScale()).index ==
        128);
}

}  // namespace
}  // namespace diloco
