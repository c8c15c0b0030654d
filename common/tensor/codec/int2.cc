#include "common/tensor/codec/int2.h"

#include <algorithm>
#include <cmath>
#include <cstring>

#include "common/tensor/codec/block_loops.h"
#include "common/tensor/codec/block_scale.h"
#include "common/tensor/half_math.h"

namespace diloco::int2_codec {
namespace {

constexpr size_t kBlock = 64;
constexpr size_t kScaleBytes = 2;
constexpr size_t kBlockBytes = kScaleBytes + kBlock / 4;
static_assert(kCodecBlock % kBlock == 0);

constexpr float kOuterLevel = 107.0F / 32;
constexpr float kThresholdOfFour = 0.9816F;
// The largest magnitude of a block lies between this power of two and the next.
constexpr int kPeakBit = 7;
constexpr auto kSmallestBits = std::bit_cast<int32_t>(block_scale::kSmallest);
constexpr auto kLimitBits = std::bit_cast<int32_t>(block_scale::kLimit);

// Holds what the encoder's stages find out about some blocks. Each stage covers
// all of them, so that the arithmetic on their sums is vectorised too.
template <size_t kBlocks>
struct BlockGroup {
  int16_t magnitudes[kBlocks][kBlock];
  int32_t peak[kBlocks];   // The bits of the largest magnitude,
  int32_t least[kBlocks];  // and of the smallest.
  float unit[kBlocks];     // What a magnitude of 1 stands for.
  int32_t squares[kBlocks], sum[kBlocks];
  // Each of these is indexed by kFour or kThree.
  int32_t threshold[2][kBlocks], sum_above[2][kBlocks], count_above[2][kBlocks];
  int32_t chosen_threshold[kBlocks];
  float scale[kBlocks];
};
constexpr int kFour = 0, kThree = 1;

template <size_t kBlocks>
DILOCO_INLINE_BODY void FindMagnitudes(const float* in, size_t n,
                                       BlockGroup<kBlocks>& group) {
  const auto bits_at = [in](size_t b, size_t i) __attribute__((always_inline)) {
    return static_cast<int32_t>(block_scale::AbsBits(in[b * kBlock + i]));
  };
  for (size_t b = 0; b < kBlocks; ++b) {
    int32_t peak = 0, least = block_scale::kAbsMask;
    for (size_t i = 0; i < n; ++i) {
      peak = std::max(peak, bits_at(b, i));
      least = std::min(least, bits_at(b, i));
    }
    group.peak[b] = peak;
    group.least[b] = least;
  }
  for (size_t b = 0; b < kBlocks; ++b) {
    // A block beyond the limits passes through all stages, and Pack ignores it.
    const int32_t exponent =
        (std::clamp(group.peak[b], kSmallestBits, kLimitBits) >> 23) - kPeakBit;
    group.unit[b] = std::bit_cast<float>(exponent << 23);
    const auto inverse = std::bit_cast<float>((254 - exponent) << 23);
    for (size_t i = 0; i < n; ++i) {
      const float rounded =
          std::bit_cast<float>(bits_at(b, i)) * inverse + block_scale::kRound;
      group.magnitudes[b][i] =
          static_cast<int16_t>(std::bit_cast<int32_t>(rounded) & 0x1ff);
    }
  }
}

template <size_t kBlocks>
DILOCO_INLINE_BODY void FindThresholds(size_t n, BlockGroup<kBlocks>& group) {
  for (size_t b = 0; b < kBlocks; ++b) {
    int32_t squares = 0;
    uint16_t sum = 0;
    for (size_t i = 0; i < n; ++i) {
      squares += group.magnitudes[b][i] * group.magnitudes[b][i];
      sum += group.magnitudes[b][i];
    }
    group.squares[b] = squares;
    group.sum[b] = sum;
  }
  for (size_t b = 0; b < kBlocks; ++b) {
    const auto squares = static_cast<float>(group.squares[b]);
    group.threshold[kFour][b] = static_cast<int32_t>(
        kThresholdOfFour * std::sqrt(squares / static_cast<float>(n)));
    // Adding 1 keeps a block of zeros from dividing by zero.
    group.threshold[kThree][b] = static_cast<int32_t>(
        squares / static_cast<float>(2 * group.sum[b] + 1));
  }
}

template <size_t kBlocks>
DILOCO_INLINE_BODY void SumAbove(size_t n, BlockGroup<kBlocks>& group,
                                 const float* next) {
  for (size_t b = 0; b < kBlocks; ++b) {
    // This stage reads no input, so the next group's can load meanwhile.
    for (size_t i = 0; i < n; i += 16)
      __builtin_prefetch(next + b * kBlock + i);
    const auto of_four = static_cast<int16_t>(group.threshold[kFour][b]);
    const auto of_three = static_cast<int16_t>(group.threshold[kThree][b]);
    uint16_t four = 0, three = 0, counts = 0;  // Each count has a byte.
    for (size_t i = 0; i < n; ++i) {
      const int16_t magnitude = group.magnitudes[b][i];
      const auto in_four = static_cast<int16_t>(-(magnitude > of_four));
      const auto in_three = static_cast<int16_t>(-(magnitude > of_three));
      four += magnitude & in_four;
      three += magnitude & in_three;
      counts += (in_four & 1) | (in_three & 256);
    }
    group.sum_above[kFour][b] = four;
    group.sum_above[kThree][b] = three;
    group.count_above[kFour][b] = counts & 255;
    group.count_above[kThree][b] = counts >> 8;
  }
}

// The squared error of a block is sum(x * x) * (ratio - 1), where the ratio is
// sum(x * x) * sum(level * level) / sum(|x| * level)^2.
template <size_t kBlocks>
DILOCO_INLINE_BODY void ChooseLevels(size_t n, BlockGroup<kBlocks>& group) {
  for (size_t b = 0; b < kBlocks; ++b) {
    const float along_four =
        static_cast<float>(group.sum[b]) +
        (kOuterLevel - 1) * static_cast<float>(group.sum_above[kFour][b]);
    const float length_four =
        static_cast<float>(n) +
        (kOuterLevel * kOuterLevel - 1) *
            static_cast<float>(group.count_above[kFour][b]);
    const auto along_three = static_cast<float>(group.sum_above[kThree][b]);
    const auto length_three = static_cast<float>(group.count_above[kThree][b]);
    const bool is_closer = length_three * along_four * along_four <
                           length_four * along_three * along_three;
    const int32_t three = -(is_closer | (group.least[b] == 0));
    const auto pick = [three](auto if_four, auto if_three)
        __attribute__((always_inline)) {
      return std::bit_cast<decltype(if_four)>(
          (std::bit_cast<int32_t>(if_four) & ~three) |
          (std::bit_cast<int32_t>(if_three) & three));
    };
    group.scale[b] = static_cast<float>(group.squares[b]) /
                     pick(along_four, -along_three) * group.unit[b];
    group.chosen_threshold[b] =
        pick(group.threshold[kFour][b], group.threshold[kThree][b]);
  }
}

template <size_t kBlocks>
DILOCO_INLINE_BODY void Pack(const float* __restrict in, size_t n,
                             const BlockGroup<kBlocks>& group,
                             uint8_t* __restrict out) {
  const size_t bytes = (n + 3) / 4;
  for (size_t b = 0; b < kBlocks; ++b, in += kBlock, out += kBlockBytes) {
    if (group.peak[b] < kSmallestBits || group.peak[b] >= kLimitBits) {
      const uint16_t scale =
          group.peak[b] < kSmallestBits ? 0 : block_scale::kBf16Nan;
      std::memcpy(out, &scale, kScaleBytes);
      std::memset(out + kScaleBytes, 0, bytes);
      continue;
    }
    const uint16_t scale = half_math::Bf16FromFloat(group.scale[b]);
    std::memcpy(out, &scale, kScaleBytes);
    const auto threshold = static_cast<int16_t>(group.chosen_threshold[b]);
    uint16_t codes[kBlock] = {};
    for (size_t i = 0; i < n; ++i) {
      codes[i] = (std::bit_cast<uint32_t>(in[i]) >> 31 << 1) |
                 (group.magnitudes[b][i] > threshold);
    }
    for (size_t i = 0; i < bytes; ++i) {
      out[kScaleBytes + i] = codes[i] | codes[i + bytes] << 2 |
                             codes[i + 2 * bytes] << 4 |
                             codes[i + 3 * bytes] << 6;
    }
  }
}

// Each of the blocks has `n` values. `next` has as many, and is only
// prefetched.
template <size_t kBlocks>
DILOCO_INLINE_BODY void EncodeBlocksOf(const float* in, size_t n,
                                       const float* next, uint8_t* out) {
  BlockGroup<kBlocks> group;
  FindMagnitudes(in, n, group);
  FindThresholds(n, group);
  SumAbove(n, group, next);
  ChooseLevels(n, group);
  Pack(in, n, group, out);
}

DILOCO_INLINE_BODY void EncodeBody(const float* in, size_t n, uint8_t* out) {
  constexpr size_t kGroup = 8;
  constexpr size_t kValues = kGroup * kBlock;
  for (; n >= kValues; n -= kValues, in += kValues, out += kGroup * kBlockBytes)
    EncodeBlocksOf<kGroup>(in, kBlock, n < 2 * kValues ? in : in + kValues,
                           out);
  for (size_t i = 0; i < n; i += kBlock, out += kBlockBytes)
    EncodeBlocksOf<1>(in + i, std::min(kBlock, n - i), in + i, out);
}
DILOCO_DEFINE_PATHS(Encode, (const float* in, size_t n, uint8_t* out),
                    (in, n, out))

DILOCO_INLINE_BODY void DecodeBlock(const char* __restrict in, size_t n,
                                    float* __restrict out) {
  const float scale = block_scale::Bf16Of(in);
  const auto below = std::bit_cast<uint32_t>(scale < 0 ? 0 : scale);
  const auto above =
      std::bit_cast<uint32_t>(scale < 0 ? -scale : scale * kOuterLevel);
  const auto* codes = reinterpret_cast<const uint8_t*>(in + kScaleBytes);
  const size_t bytes = (n + 3) / 4;
#pragma GCC unroll 4
  for (size_t part = 0; part < 4; ++part) {
    const size_t first = std::min(n, part * bytes);
    for (size_t i = 0; i < std::min(bytes, n - first); ++i) {
      const uint32_t code = codes[i] >> 2 * part;
      const uint32_t level = (code & 1) != 0 ? above : below;
      // Adding zero turns -0 into the +0 of padding.
      out[first + i] = std::bit_cast<float>(level ^ code >> 1 << 31) + 0.0F;
    }
  }
}

DILOCO_INLINE_BODY void DecodeBody(const char* in, size_t n, float* out) {
  DecodeBlocks<DecodeBlock, kBlockBytes, kBlock>(in, n, out);
}
DILOCO_DEFINE_PATHS(Decode, (const char* in, size_t n, float* out),
                    (in, n, out))

DILOCO_INLINE_BODY bool IsWrittenScale(float scale) {
  // A scale lies between a sixteenth of the largest magnitude and twice that
  // magnitude.
  return std::abs(scale) >= block_scale::kSmallest / 16 &&
         std::abs(scale) <= block_scale::kLimit * 2;
}

}  // namespace

size_t EncodedBytes(size_t elements) {
  return (elements + 3) / 4 + (elements + kBlock - 1) / kBlock * kScaleBytes;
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

}  // namespace diloco::int2_codec
