// Vector arithmetic for any width, on the compiler's vector extension.
#ifndef WORKER_TRAIN_CPU_SIMD_VECTOR_H_
#define WORKER_TRAIN_CPU_SIMD_VECTOR_H_

#include <cmath>
#include <cstdint>
#include <cstring>

namespace diloco::cpu {

template <typename Isa>
struct SimdVector {
  using V = typename Isa::Floats;
  static constexpr int64_t kLanes = sizeof(V) / sizeof(float);

  static int64_t Min(int64_t a, int64_t b) { return a < b ? a : b; }
  static int64_t RoundUp(int64_t n, int64_t to) {
    return (n + to - 1) / to * to;
  }
  static V Splat(float x) { return x - V{}; }

  static V Load(const float* from, int64_t count = kLanes, float rest = 0) {
    V v = Splat(rest);
    memcpy(&v, from, count * sizeof(float));
    return v;
  }
  static void Store(V v, float* to, int64_t count = kLanes) {
    memcpy(to, &v, count * sizeof(float));
  }

  // Calls body(first, count) for each vector of a row; the last may be partial.
  template <typename Body>
  [[gnu::flatten]] static void ForEach(int64_t n, Body body) {
    int64_t i = 0;
    for (; i + kLanes <= n; i += kLanes) body(i, kLanes);
    if (i < n) body(i, (n - i) & (kLanes - 1));
  }

  static float Sum(V v) {
    float sum = 0;
    for (int i = 0; i < kLanes; ++i) sum += v[i];
    return sum;
  }

  static float Dot(int64_t n, const float* a, const float* b) {
    V sum = {};
    ForEach(n, [&](int64_t i, int64_t c) {
      sum += Load(a + i, c) * Load(b + i, c);
    });
    return Sum(sum);
  }

  // e^x = 2^n e^r with |r| <= ln(2) / 2, where Taylor's polynomial of degree 7
  // is exact in fp32. Results under e^-60 are 0, since products of subnormal
  // numbers are slow. NaN stays NaN.
  [[gnu::always_inline]] static V Exp(V x) {
    using Ints = decltype(x < 0.0f);
    constexpr float kRounder = 0x1.8p23f;  // Leaves an integer in the low bits.
    const Ints vanishes = x < -60.0f;
    x = x > 80.0f ? Splat(80.0f) : x;
    const V shifted = x * 1.44269504f + (kRounder + 127);
    const V n = shifted - (kRounder + 127);
    const V r = x - n * 0.693359375f + n * 2.12194440e-4f;
    V p = r * (1.0f / 5040) + 1.0f / 720;
    p = (p * r + 1.0f / 120) * r + 1.0f / 24;
    p = (p * r + 1.0f / 6) * r + 0.5f;
    p = (p * r + 1.0f) * r + 1.0f;
    const V power =
        __builtin_bit_cast(V, __builtin_bit_cast(Ints, shifted) << 23);
    return vanishes ? V{} : p * power;
  }

  struct Exponentials {
    float top;
    float sum;
  };
  // Replaces x by exp(x - top), where top is the largest of them.
  static Exponentials Exponentiate(int64_t n, float* x) {
    V tops = Splat(-INFINITY);
    ForEach(n, [&](int64_t i, int64_t c) {
      const V v = Load(x + i, c, -INFINITY);
      tops = v > tops ? v : tops;
    });
    float top = tops[0];
    for (int i = 1; i < kLanes; ++i) top = tops[i] > top ? tops[i] : top;
    V sum = {};
    ForEach(n, [&sum, x, top](int64_t i, int64_t c) {
      const V e = Exp(Load(x + i, c, -INFINITY) - top);
      Store(e, x + i, c);
      sum += e;
    });
    return {top, Sum(sum)};
  }
};

}  // namespace diloco::cpu

#endif  // WORKER_TRAIN_CPU_SIMD_VECTOR_H_
