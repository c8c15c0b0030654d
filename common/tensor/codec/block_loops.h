// The loops over blocks that int2, int4, int8 and e3m0 share. A block has
// kBlock values, which take kBlockBytes when encoded. A full block has a
// constant length, so that its inlined body is vectorised.
#ifndef COMMON_TENSOR_CODEC_BLOCK_LOOPS_H_
#define COMMON_TENSOR_CODEC_BLOCK_LOOPS_H_

#include <bit>
#include <cstddef>
#include <cstdint>
#include <optional>

#include "common/tensor/codec.h"
#include "common/tensor/codec/counter_random.h"
#include "common/tensor/cpu_path.h"

namespace diloco {

template <auto kEncodeBlock, size_t kBlockBytes, size_t kBlock = kCodecBlock>
DILOCO_INLINE_BODY void EncodeBlocks(const float* in, size_t n,
                                     const counter_random::Key& key,
                                     uint8_t* out) {
  size_t i = 0;
  for (; i + kBlock <= n; i += kBlock, out += kBlockBytes)
    kEncodeBlock(in + i, kBlock, static_cast<uint32_t>(i), key, out);
  if (i < n) kEncodeBlock(in + i, n - i, static_cast<uint32_t>(i), key, out);
}

template <auto kDecodeBlock, size_t kBlockBytes, size_t kBlock = kCodecBlock>
DILOCO_INLINE_BODY void DecodeBlocks(const char* in, size_t n, float* out) {
  size_t i = 0;
  for (; i + kBlock <= n; i += kBlock, in += kBlockBytes)
    kDecodeBlock(in, kBlock, out + i);
  if (i < n) kDecodeBlock(in, n - i, out + i);
}

// Returns the first scale that is not +0 and that kIsWritten rejects.
// kIsWritten says whether the encoder writes such a scale, and is false for
// NaN.
template <auto kScaleOf, auto kIsWritten, size_t kBlockBytes,
          size_t kBlock = kCodecBlock>
DILOCO_INLINE_BODY std::optional<BadScale> FindBadScaleInBlocks(const char* in,
                                                                size_t n) {
  for (size_t i = 0; i < n; i += kBlock) {
    const float scale = kScaleOf(in + i / kBlock * kBlockBytes);
    if (std::bit_cast<uint32_t>(scale) != 0 && !kIsWritten(scale))
      return BadScale{i, scale};
  }
  return std::nullopt;
}

}  // namespace diloco

#endif  // COMMON_TENSOR_CODEC_BLOCK_LOOPS_H_
