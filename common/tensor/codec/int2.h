// Encodes values in two bits, with a scale for each block of 64. It is used
// through codec.h.
//
//   block = u16 scale (bf16) | ceil(n / 4) bytes for its n values
//   code  = 2 * (x < 0) + (|x| > threshold); byte i holds the codes of values
//           i, i + b, i + 2b and i + 3b from its lowest bits, if there are b
//   value = level * |scale| with the sign of x, which is exact
//
// The sign of the scale chooses the levels:
//
//   scale   threshold                   level below it   level above it
//   > 0     0.9816 rms                  1                107/32
//   < 0     sum(x * x) / sum(|x|) / 2   0                1
//
// For a normal distribution, these are about the best four and the best three
// levels. A block takes those with the smaller error, so that an outlier does
// not inflate its neighbours. A block with a zero always takes three, which
// keeps padding and pruned weights zero.
//
//   |scale| = sum(x * x) / sum(|x| * level)
//
// That scale keeps the block's length along its own direction, so that the mean
// of many updates does not shrink. The sums are of integers, the magnitudes
// rounded to the 8 bits from the largest one's leading bit, so their order is
// free.
#ifndef COMMON_TENSOR_CODEC_INT2_H_
#define COMMON_TENSOR_CODEC_INT2_H_

#include <cstddef>
#include <optional>

#include "absl/types/span.h"
#include "common/tensor/codec.h"
#include "common/tensor/cpu_path.h"

namespace diloco::int2_codec {

size_t EncodedBytes(size_t elements);
void Encode(CpuPath path, absl::Span<const float> in, absl::Span<char> out);
void Decode(CpuPath path, absl::Span<const char> in, absl::Span<float> out);
std::optional<BadScale> FindBadScale(absl::Span<const char> in,
                                     size_t elements);

}  // namespace diloco::int2_codec

#endif  // COMMON_TENSOR_CODEC_INT2_H_
