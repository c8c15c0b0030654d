// The loops over blocks that int8 and e3m0 share. A full block has a constant
// length, so that its inlined body is vectorised.
#ifndef COMMON_TENSOR_CODEC_BLOCK_LOOPS_H_
#define COMMON_TENSOR_CODEC_BLOCK_LOOPS_H_

#include <cstddef>
#include <cstdint>

#include "common/tensor/codec.h"
#include "common/tensor/codec/counter_random.h"
#include "common/tensor/cpu_path.h"

namespace diloco {

template <auto kEncodeBlock, size_t kBlockBytes>
DILOCO_INLINE_BODY void EncodeBlocks(const float* in, size_t n,
                                     const counter_random::Key& key,
                                     uint8_t* out) {
  size_t i = 0;
  for (; i + kCodecBlock <= n; i += kCodecBlock, out += kBlockBytes)
    kEncodeBlock(in + i, kCodecBlock, static_cast<uint32_t>(i), key, out);
  if (i < n) kEncodeBlock(in + i, n - i, static_cast<uint32_t>(i), key, out);
}

template <auto kDecodeBlock, size_t kBlockBytes>
DILOCO_INLINE_BODY void DecodeBlocks(const char* in, size_t n, float* out) {
  size_t i = 0;
  for (; i + kCodecBlock <= n; i += kCodecBlock, in += kBlockBytes)
    kDecodeBlock(in, kCodecBlock, out + i);
  if (i < n) kDecodeBlock(in, n - i, out + i);
}

}  // namespace diloco

#endif  // COMMON_TENSOR_CODEC_BLOCK_LOOPS_H_
