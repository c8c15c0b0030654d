// Encodes values as 4-bit integers, with a scale for each block of 64. It is
// used through codec.h.
//
//   block = u16 scale (bf16) | one byte for each two values, paired as in E3M0
//   scale = -p / 8, rounded away from zero to bf16, where p is the value of the
//           largest magnitude; 0 and NaN as block_scale.h says
//   code  = x * (1 / scale) rounded to nearest even, and at most 7
//   value = code * scale, which is exact; a nibble holds code + 8
//
// The scale has a sign, so that the largest value takes the code -8 and all 16
// codes are in use. The idea is that of ggml's Q4_0.
#ifndef COMMON_TENSOR_CODEC_INT4_H_
#define COMMON_TENSOR_CODEC_INT4_H_

#include <cstddef>
#include <optional>

#include "absl/types/span.h"
#include "common/tensor/codec.h"
#include "common/tensor/cpu_path.h"

namespace diloco::int4_codec {

size_t EncodedBytes(size_t elements);
void Encode(CpuPath path, absl::Span<const float> in, absl::Span<char> out);
void Decode(CpuPath path, absl::Span<const char> in, absl::Span<float> out);
std::optional<BadScale> FindBadScale(absl::Span<const char> in,
                                     size_t elements);

}  // namespace diloco::int4_codec

#endif  // COMMON_TENSOR_CODEC_INT4_H_
