// The int2 codec: its format by hand, its error, and odd values.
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

std::vector<float> ThroughInt2(const std::vector<float>& values) {
  return Decoded(Codec::kInt2, Encoded(Codec::kInt2, values), values.size());
}

TEST_CASE("int2: a block has four levels, or three if it has a zero") {
  CHECK(EncodedBytes(Codec::kInt2, 64) == 18);
  CHECK(EncodedBytes(Codec::kInt2, 65) == 21);
  // The scale is 1, and the codes are 1, 2, 0, 3 and 2.
  const std::vector<float> four = {3.34375F, -1, 1, -3.34375F, -1};
  CHECK(Encoded(Codec::kInt2, four) == std::string("\x80\x3f\x21\x0e"));
  CHECK(ThroughInt2(four) == four);
  // The scale is -5.25, or (36 + 16 + 0.5) / (6 + 4). The codes begin 1, 0,
  // 3, 2.
  const std::vector<float> three = {6, 0.5F, -4, -0.5F, 0, 0, 0, 0};
  CHECK(Encoded(Codec::kInt2, three) == std::string("\xa8\xc0\x0d\x08"));
  CHECK(ThroughInt2(three) ==
        std::vector<float>{5.25F, 0, -5.25F, 0, 0, 0, 0, 0});
  CHECK(std::bit_cast<uint32_t>(ThroughInt2({1, -0.0F})[1]) == 0);
}

TEST_CASE("int2: a block keeps its zeros, its signs and its length") {
  std::mt19937 random(GENERATE(range(1, 40)));
  std::vector<float> values(1 + random() % 3000);
  std::student_t_distribution<float> tailed(
      static_cast<float>(1 + random() % 9));
  const int exponent = static_cast<int>(random() % 170) - 85;
  const uint32_t zeros_among = 1 << random() % 10;
  for (float& value : values) {
    value =
        random() % zeros_among == 1 ? 0 : std::ldexp(tailed(random), exponent);
  }
  const std::string bytes = Encoded(Codec::kInt2, values);
  CHECK(!FindBadScale(Codec::kInt2, bytes, values.size()));
  const std::vector<float> back = ThroughInt2(values);
  for (size_t first = 0; first < values.size(); first += 64) {
    double squares = 0, along = 0, error = 0;
    for (size_t i = first; i < std::min(values.size(), first + 64); ++i) {
      const double value = values[i];
      REQUIRE((value == 0 ? back[i] == 0 : value * back[i] >= 0));
      squares += value * value;
      along += value * back[i];
      error += std::pow(value - back[i], 2);
    }
    REQUIRE(along == Approx(squares).epsilon(0.02));
    REQUIRE(error <= 2 * squares);  // Four levels alone can lose 5.7 times it.
  }
}

TEST_CASE("int2: normal values lose an eighth, and an outlier stays alone") {
  std::mt19937 random(GENERATE(7));
  std::normal_distribution<float> normal;
  std::vector<float> values(1 << 16);
  for (float& value : values) value = normal(random);
  const std::vector<float> back = ThroughInt2(values);
  double error = 0;
  for (size_t i = 0; i < values.size(); ++i)
    error += std::pow(back[i] - values[i], 2);
  CHECK(error / static_cast<double>(values.size()) < 0.135);
  values[0] = 1000;
  CHECK(ThroughInt2(values)[0] == Approx(1000).epsilon(0.01));
  CHECK(ThroughInt2(values)[1] == 0);
}

TEST_CASE("int2: tiny blocks become zero, and huge ones NaN") {
  CHECK(ThroughInt2({0x1.fffffep-101F, 0}) == std::vector<float>{0, 0});
  for (const float value : {0x1p-100F, -0x1.fffffep119F}) {
    for (const size_t count : {1, 64}) {
      const std::vector<float> same(count, value);
      CHECK(ThroughInt2(same)[0] / value == Approx(1).epsilon(0.01));
      CHECK(!FindBadScale(Codec::kInt2, Encoded(Codec::kInt2, same), count));
    }
  }
  for (const float bad : {std::numeric_limits<float>::quiet_NaN(),
                          -std::numeric_limits<float>::infinity(), 0x1p120F}) {
    std::vector<float> values = Bells(600);
    values[70] = bad;
    const std::vector<float> back = ThroughInt2(values);
    for (size_t i = 0; i < values.size(); ++i)
      REQUIRE(std::isnan(back[i]) == (i / 64 == 1));
    CHECK(FindBadScale(Codec::kInt2, Encoded(Codec::kInt2, values), 600)
              .value_or(BadScale())
              .index == 64);
  }
}

TEST_CASE("int2: scales that no encoder writes are found") {
  std::string bytes = Encoded(Codec::kInt2, Bells(200));
  PutLe(&bytes, 36, GENERATE(0x8000U, 0x0001U, 0x7f80U, 0xff80U, 0xfd00U), 2);
  CHECK(FindBadScale(Codec::kInt2, bytes, 200).value_or(BadScale()).index ==
        128);
}

}  // namespace
}  // namespace diloco
