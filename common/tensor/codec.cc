// The bulk loops of the plain codecs, and the choice among all.
#include "common/tensor/codec.h"

#include <cstring>

#if defined(__x86_64__)
#include <immintrin.h>
#endif

#include "absl/strings/str_cat.h"
#include "absl/strings/str_join.h"
#include "common/base/logging.h"
#include "common/tensor/codec/e3m0.h"
#include "common/tensor/codec/int2.h"
#include "common/tensor/codec/int4.h"
#include "common/tensor/codec/int8.h"
#include "common/tensor/codec/int8_buckets.h"
#include "common/tensor/codec/topk.h"
#include "common/tensor/cpu_path.h"
#include "common/tensor/half_math.h"

namespace diloco {
namespace {

using half_math::Unaligned16;

void EncodeFp16Portable(const float* in, size_t n, char* out) {
  Unaligned16* half = reinterpret_cast<Unaligned16*>(out);
  for (size_t i = 0; i < n; ++i) half[i] = half_math::Fp16FromFloat(in[i]);
}

void DecodeFp16Portable(const char* in, size_t n, float* out) {
  const Unaligned16* half = reinterpret_cast<const Unaligned16*>(in);
  for (size_t i = 0; i < n; ++i) out[i] = half_math::FloatFromFp16(half[i]);
}

#if defined(__x86_64__)
// The conversion instructions round to nearest even as told here, keep
// subnormals whatever the flush modes, and are several times as fast.
constexpr int kNearestEven = _MM_FROUND_TO_NEAREST_INT;

__attribute__((target("avx2,f16c"))) void EncodeFp16Avx2(const float* in,
                                                         size_t n, char* out) {
  size_t i = 0;
  for (; i + 8 <= n; i += 8) {
    _mm_storeu_si128(reinterpret_cast<__m128i*>(out + 2 * i),
                     _mm256_cvtps_ph(_mm256_loadu_ps(in + i), kNearestEven));
  }
  EncodeFp16Portable(in + i, n - i, out + 2 * i);
}

__attribute__((target("avx2,f16c"))) void DecodeFp16Avx2(const char* in,
                                                         size_t n, float* out) {
  size_t i = 0;
  for (; i + 8 <= n; i += 8) {
    _mm256_storeu_ps(out + i,
                     _mm256_cvtph_ps(_mm_loadu_si128(
                         reinterpret_cast<const __m128i*>(in + 2 * i))));
  }
  DecodeFp16Portable(in + 2 * i, n - i, out + i);
}

__attribute__((target("avx512f"))) void EncodeFp16Avx512(const float* in,
                                                         size_t n, char* out) {
  size_t i = 0;
  for (; i + 16 <= n; i += 16) {
    _mm256_storeu_si256(reinterpret_cast<__m256i*>(out + 2 * i),
                        _mm512_cvtps_ph(_mm512_loadu_ps(in + i), kNearestEven));
  }
  EncodeFp16Portable(in + i, n - i, out + 2 * i);
}

__attribute__((target("avx512f"))) void DecodeFp16Avx512(const char* in,
                                                         size_t n, float* out) {
  size_t i = 0;
  for (; i + 16 <= n; i += 16) {
    _mm512_storeu_ps(out + i,
                     _mm512_cvtph_ps(_mm256_loadu_si256(
                         reinterpret_cast<const __m256i*>(in + 2 * i))));
  }
  DecodeFp16Portable(in + 2 * i, n - i, out + i);
}

constexpr void (*EncodeFp16Paths[])(const float*, size_t, char*) = {
    EncodeFp16Portable, EncodeFp16Avx2, EncodeFp16Avx512};
constexpr void (*DecodeFp16Paths[])(const char*, size_t, float*) = {
    DecodeFp16Portable, DecodeFp16Avx2, DecodeFp16Avx512};
#else
constexpr void (*EncodeFp16Paths[])(const float*, size_t,
                                    char*) = {EncodeFp16Portable};
constexpr void (*DecodeFp16Paths[])(const char*, size_t,
                                    float*) = {DecodeFp16Portable};
#endif

DILOCO_INLINE_BODY void EncodeBf16Body(const float* in, size_t n, char* out) {
  Unaligned16* half = reinterpret_cast<Unaligned16*>(out);
  for (size_t i = 0; i < n; ++i) half[i] = half_math::Bf16FromFloat(in[i]);
}
DILOCO_DEFINE_PATHS(EncodeBf16, (const float* in, size_t n, char* out),
                    (in, n, out))

DILOCO_INLINE_BODY void DecodeBf16Body(const char* in, size_t n, float* out) {
  const Unaligned16* half = reinterpret_cast<const Unaligned16*>(in);
  for (size_t i = 0; i < n; ++i) out[i] = half_math::FloatFromBf16(half[i]);
}
DILOCO_DEFINE_PATHS(DecodeBf16, (const char* in, size_t n, float* out),
                    (in, n, out))

using Floats = absl::Span<const float>;
using Run = absl::Span<const char>;

struct CodecFunctions {
  size_t (*bytes)(size_t elements);
  void (*encode)(CpuPath, Floats in, absl::Span<char> out, const Rounding&);
  void (*decode)(CpuPath, Run, size_t elements, size_t first,
                 absl::Span<float> out);
  std::optional<BadScale> (*check)(Run, size_t elements);
};

std::optional<BadScale> HasNoScales(Run, size_t) { return std::nullopt; }

constexpr CodecFunctions kCopy = {
    [](size_t elements) { return 4 * elements; },
    [](CpuPath, Floats in, absl::Span<char> out, const Rounding&) {
      if (!in.empty()) std::memcpy(out.data(), in.data(), out.size());
    },
    [](CpuPath, Run run, size_t, size_t first, absl::Span<float> out) {
      if (!out.empty())
        std::memcpy(out.data(), &run[4 * first], 4 * out.size());
    },
    HasNoScales};

template <auto& kEncode, auto& kDecode>
constexpr CodecFunctions Half() {
  return {
      [](size_t elements) { return 2 * elements; },
      [](CpuPath path, Floats in, absl::Span<char> out, const Rounding&) {
        kEncode[PathIndex(path)](in.data(), in.size(), out.data());
      },
      [](CpuPath path, Run run, size_t, size_t first, absl::Span<float> out) {
        kDecode[PathIndex(path)](run.data() + 2 * first, out.size(),
                                 out.data());
      },
      HasNoScales};
}

template <auto kBytes, auto kDecode>
void DecodeBlocks(CpuPath path, Run run, size_t, size_t first,
                  absl::Span<float> out) {
  kDecode(path, run.subspan(kBytes(first), kBytes(out.size())), out);
}

constexpr CodecFunctions kBucketed = {
    int8_buckets_codec::EncodedBytes,
    [](CpuPath path, Floats in, absl::Span<char> out, const Rounding&) {
      int8_buckets_codec::Encode(path, in, out);
    },
    [](CpuPath path, Run run, size_t, size_t first, absl::Span<float> out) {
      int8_buckets_codec::DecodeRange(path, run, first, out);
    },
    [](Run run, size_t) { return int8_buckets_codec::FindBadScale(run); }};

template <const topk_codec::Shape& kShape>
constexpr CodecFunctions Sparse() {
  return {[](size_t elements) {
            return topk_codec::EncodedBytes(kShape, elements);
          },
          [](CpuPath path, Floats in, absl::Span<char> out, const Rounding&) {
            topk_codec::Encode(kShape, path, in, out);
          },
          [](CpuPath, Run run, size_t elements, size_t first,
             absl::Span<float> out) {
            topk_codec::DecodeRange(kShape, run, elements, first, out);
          },
          [](Run run, size_t elements) {
            return topk_codec::FindBadScale(kShape, run, elements);
          }};
}

struct CodecRow {
  CodecTraits traits;
  CodecFunctions functions;
};

// In the order of the ids.
constexpr CodecRow kCodecTable[] = {
    {{.name = "fp32", .plain = true, .downlink_feedback = false}, kCopy},
    {{.name = "fp16", .plain = true, .largest = 65504},
     Half<EncodeFp16Paths, DecodeFp16Paths>()},
    {{.name = "bf16", .plain = true}, Half<EncodeBf16Paths, DecodeBf16Paths>()},
    {{.name = "int8", .stochastic = true, .error_feedback = true},
     {int8_codec::EncodedBytes, int8_codec::Encode,
      DecodeBlocks<int8_codec::EncodedBytes, int8_codec::Decode>,
      int8_codec::FindBadScale}},
    {{.name = "int8_buckets", .error_feedback = true}, kBucketed},
    {{.name = "e3m0", .stochastic = true},
     {e3m0_codec::EncodedBytes, e3m0_codec::Encode,
      DecodeBlocks<e3m0_codec::EncodedBytes, e3m0_codec::Decode>,
      e3m0_codec::FindBadScale}},
    {{.name = "topk2", .error_feedback = true, .error_decay = 0.95f},
     Sparse<topk_codec::kTopk2>()},
    {{.name = "topk4", .error_feedback = true, .error_decay = 0.95f},
     Sparse<topk_codec::kTopk4>()},
    // Workers make up for the error of int4 and int2 by themselves. If the next
    // change brought it too, they would overshoot.
    {{.name = "int4", .downlink_feedback = false},
     {int4_codec::EncodedBytes,
      [](CpuPath path, Floats in, absl::Span<char> out, const Rounding&) {
        int4_codec::Encode(path, in, out);
      },
      DecodeBlocks<int4_codec::EncodedBytes, int4_codec::Decode>,
      int4_codec::FindBadScale}},
    {{.name = "int2", .downlink_feedback = false},
     {int2_codec::EncodedBytes,
      [](CpuPath path, Floats in, absl::Span<char> out, const Rounding&) {
        int2_codec::Encode(path, in, out);
      },
      DecodeBlocks<int2_codec::EncodedBytes, int2_codec::Decode>,
      int2_codec::FindBadScale}},
};
static_assert(std::size(kCodecTable) == std::size(kCodecs));

const CodecRow& CodecRowOf(Codec codec) {
  const size_t id = static_cast<size_t>(codec);
  DILOCO_CHECK(id >= 1 && id <= std::size(kCodecTable)) << "codec " << id;
  return kCodecTable[id - 1];
}

}  // namespace

const CodecTraits& TraitsOf(Codec codec) { return CodecRowOf(codec).traits; }

const char* CodecName(Codec codec) { return TraitsOf(codec).name; }

absl::StatusOr<Codec> ParseCodec(absl::string_view name) {
  for (Codec codec : kCodecs) {
    if (name == CodecName(codec)) return codec;
  }
  return absl::InvalidArgumentError(
      absl::StrCat("unknown codec \"", name, "\": use one of ",
                   absl::StrJoin(kCodecs, ", ", [](std::string* out, Codec c) {
                     absl::StrAppend(out, CodecName(c));
                   })));
}

absl::StatusOr<Codec> CodecFromId(uint32_t id) {
  for (Codec codec : kCodecs) {
    if (id == static_cast<uint32_t>(codec)) return codec;
  }
  return absl::InvalidArgumentError(absl::StrCat(
      "unknown codec id ", id, ": this build knows ",
      absl::StrJoin(kCodecs, ", ", [](std::string* out, Codec c) {
        absl::StrAppend(out, static_cast<uint32_t>(c), " (", CodecName(c), ")");
      })));
}

bool IsPlain(Codec codec) { return TraitsOf(codec).plain; }

size_t EncodedBytes(Codec codec, size_t elements) {
  return CodecRowOf(codec).functions.bytes(elements);
}

void EncodeOnPath(CpuPath path, Codec codec, absl::Span<const float> in,
                  absl::Span<char> out, const Rounding& rounding) {
  DILOCO_CHECK(out.size() == EncodedBytes(codec, in.size()))
      << out.size() << " bytes for " << in.size() << " values";
  CodecRowOf(codec).functions.encode(path, in, out, rounding);
}

void DecodeOnPath(CpuPath path, Codec codec, absl::Span<const char> in,
                  absl::Span<float> out) {
  DecodeRangeOnPath(path, codec, in, out.size(), 0, out);
}

void DecodeRangeOnPath(CpuPath path, Codec codec, absl::Span<const char> run,
                       size_t elements, size_t first, absl::Span<float> out) {
  DILOCO_CHECK(
      run.size() == EncodedBytes(codec, elements) && first % kCodecBlock == 0 &&
      first <= elements && out.size() <= elements - first &&
      (out.size() % kCodecBlock == 0 || out.size() == elements - first))
      << out.size() << " values from " << first << " of " << elements;
  CodecRowOf(codec).functions.decode(path, run, elements, first, out);
}

std::optional<BadScale> FindBadScale(Codec codec, absl::Span<const char> run,
                                     size_t elements) {
  DILOCO_CHECK(run.size() == EncodedBytes(codec, elements));
  return CodecRowOf(codec).functions.check(run, elements);
}

void Encode(Codec codec, absl::Span<const float> in, absl::Span<char> out,
            const Rounding& rounding) {
  EncodeOnPath(BestCpuPath(), codec, in, out, rounding);
}

void Decode(Codec codec, absl::Span<const char> in, absl::Span<float> out) {
  DecodeOnPath(BestCpuPath(), codec, in, out);
}

void DecodeRange(Codec codec, absl::Span<const char> run, size_t elements,
                 size_t first, absl::Span<float> out) {
  DecodeRangeOnPath(BestCpuPath(), codec, run, elements, first, out);
}

uint16_t Fp16FromFloat(float value) { return half_math::Fp16FromFloat(value); }
float FloatFromFp16(uint16_t bits) { return half_math::FloatFromFp16(bits); }
uint16_t Bf16FromFloat(float value) { return half_math::Bf16FromFloat(value); }
float FloatFromBf16(uint16_t bits) { return half_math::FloatFromBf16(bits); }

}  // namespace diloco
