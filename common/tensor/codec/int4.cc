#include "common/tensor/codec/int4.h"

#include <algorithm>
#include <cmath>
#include <cstring>

#include "common/tensor/codec/block_loops.h"
#include "common/tensor/codec/block_scale.h"
#include "common/tensor/codec/counter_random.h"
#include "common/tensor/half_math.h"

namespace diloco::int4_codec {
namespace {

constexpr size_t kBlock = 64;
constexpr size_t kScaleBytes = 2;
constexpr size_t kBlockBytes = kScaleBytes + kBlock / 2;
constexpr int32_t kZeroNibble = 8;
static_assert(kCodecBlock % kBlock == 0);

DILOCO_INLINE_BODY uint16_t ScaleFor(const float* in, size_t n) {
  // With the sign as the lowest bit, the largest key has the largest magnitude.
  uint32_t key = 0;
  for (size_t i = 0; i < n; ++i) {
    const auto bits = std::bit_cast<uint32_t>(in[i]);
    key = std::max(key, bits << 1 | bits >> 31);
  }
  const uint32_t peak = key >> 1;
  if (peak >= std::bit_cast<uint32_t>(block_scale::kLimit))
    return block_scale::kBf16Nan;
  if (peak < std::bit_cast<uint32_t>(block_scale::kSmallest)) return 0;
  const auto step = std::bit_cast<uint32_t>(std::bit_cast<float>(peak) / 8);
  return static_cast<uint16_t>((step + 0xffff) >> 16 | (~key & 1) << 15);
}

DILOCO_INLINE_BODY void EncodeBlock(const float* __restrict in, size_t n,
                                    uint32_t /*first*/,
                                    const counter_random::Key& /*key*/,
                                    uint8_t* __restrict out) {
  const uint16_t scale = ScaleFor(in, n);
  std::memcpy(out, &scale, kScaleBytes);
  uint8_t* __restrict codes = out + kScaleBytes;
  const size_t half = (n + 1) / 2;
  if (scale == 0 || scale == block_scale::kBf16Nan) {
    std::memset(codes, kZeroNibble << 4 | kZeroNibble, half);
    return;
  }
  const float inverse = 1.0F / half_math::FloatFromBf16(scale);
  const auto nibble = [&](size_t i) __attribute__((always_inline)) {
    const int32_t code =
        std::bit_cast<int32_t>(in[i] * inverse + block_scale::kRound) -
        std::bit_cast<int32_t>(block_scale::kRound);
    return std::min(code + kZeroNibble, 15);
  };
  const size_t pairs = n - half;
  for (size_t i = 0; i < pairs; ++i) {
    codes[i] = static_cast<uint8_t>(nibble(i) | nibble(i + half) << 4);
  }
  if (pairs < half) codes[pairs] = static_cast<uint8_t>(nibble(pairs));
}

DILOCO_INLINE_BODY void EncodeBody(const float* in, size_t n, uint8_t* out) {
  EncodeBlocks<EncodeBlock, kBlockBytes, kBlock>(in, n, counter_random::Key(),
                                                 out);
}
DILOCO_DEFINE_PATHS(Encode, (const float* in, size_t n, uint8_t* out),
                    (in, n, out))

DILOCO_INLINE_BODY void DecodeBlock(const char* __restrict in, size_t n,
                                    float* __restrict out) {
  const float scale = block_scale::Bf16Of(in);
  // Adding zero turns the -0 of a negative scale into the +0 of padding.
  const auto value = [scale](int32_t nibble) __attribute__((always_inline)) {
    return static_cast<float>(nibble - kZeroNibble) * scale + 0.0F;
  };
  const auto* codes = reinterpret_cast<const uint8_t*>(in + kScaleBytes);
  const size_t half = (n + 1) / 2;
  for (size_t i = 0; i < half; ++i) out[i] = value(codes[i] & 15);
  for (size_t i = half; i < n; ++i) out[i] = value(codes[i - half] >> 4);
}

DILOCO_INLINE_BODY void DecodeBody(const char* in, size_t n, float* out) {
  DecodeBlocks<DecodeBlock, kBlockBytes, kBlock>(in, n, out);
}
DILOCO_DEFINE_PATHS(Decode, (const char* in, size_t n, float* out),
                    (in, n, out))

DILOCO_INLINE_BODY bool IsWrittenScale(float scale) {
  // The encoder rounds up, so the limit itself can occur.
  const float peak = 8 * std::abs(scale);
  return peak >= block_scale::kSmallest && peak <= block_scale::kLimit;
}

}  // namespace

size_t EncodedBytes(size_t elements) {
  return (elements + 1) / 2 + (elements + kBlock - 1) / kBlock * kScaleBytes;
}

void Encode(CpuPath path, absl::Span<const float> in, absl::Span<char> out) {
  EncodePaths[PathIndex(path)](in.data(), in.size(),
                               reinterpret_cast<uint8_t*>(out.data()));
}

void Decode(CpuPath path, absl::Span<const char> in, absl::Span<float> out) {
  DecodePaths[PathIndex(path)](in.data(), out.size(), out.data());
}

std::optional<BadScale> FindBadScale(absl::Span<const char> in,
                                     size_t elements) {
  return FindBadScaleInBlocks<block_scale::Bf16Of, IsWrittenScale, kBlockBytes,
                              kBlock>(in.data(), elements);
}

}  // namespace diloco::int4_codec
