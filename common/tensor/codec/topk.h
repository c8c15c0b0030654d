// Keeps the largest values of each chunk of 4,096, as in SparseLoCo (arXiv
// 2508.15706). Callers use it through codec.h, and README.md describes
// the format.
//
// Indices are Elias-Fano coded. That costs 7 bits where a plain index costs 12,
// and every chunk still has a fixed size. A value is a sign and one of a few
// magnitudes, which are fitted to its chunk.
#ifndef COMMON_TENSOR_CODEC_TOPK_H_
#define COMMON_TENSOR_CODEC_TOPK_H_

#include <cstddef>
#include <optional>

#include "absl/types/span.h"
#include "common/tensor/codec.h"

namespace diloco::topk_codec {

inline constexpr size_t kChunk = 4096;

// The codec keeps one value in 2^index_bits. The sum of index_bits and
// value_bits is at most 8.
struct Shape {
  int index_bits = 0;
  int value_bits = 0;
};
inline constexpr Shape kTopk2 = {.index_bits = 5, .value_bits = 2};
inline constexpr Shape kTopk4 = {.index_bits = 3, .value_bits = 4};

size_t EncodedBytes(Shape shape, size_t elements);
// Among equal magnitudes, the lower indices are kept.
void Encode(Shape shape, CpuPath path, absl::Span<const float> in,
            absl::Span<char> out);
// A chunk that FindBadScale would report decodes to NaN.
void DecodeRange(Shape shape, absl::Span<const char> run, size_t elements,
                 size_t first, absl::Span<float> out);
std::optional<BadScale> FindBadScale(Shape shape, absl::Span<const char> run,
                                     size_t elements);

}  // namespace diloco::topk_codec

#endif  // COMMON_TENSOR_CODEC_TOPK_H_
