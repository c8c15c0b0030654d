// The kernels of simd.h that handle one row at a time.
#ifndef WORKER_TRAIN_CPU_SIMD_ROWS_H_
#define WORKER_TRAIN_CPU_SIMD_ROWS_H_

#include "worker/train/cpu/simd_vector.h"

namespace diloco::cpu {

template <typename Isa>
struct SimdRows {
  using S = SimdVector<Isa>;
  using V = typename S::V;

  static float Norm(int64_t n, const float* x, const float* w, float eps,
                    float* y) {
    const float rstd = 1 / sqrtf(S::Dot(n, x, x) / static_cast<float>(n) + eps);
    S::ForEach(n, [=](int64_t i, int64_t c) {
      S::Store(S::Load(x + i, c) * rstd * S::Load(w + i, c), y + i, c);
    });
    return rstd;
  }

  static void NormBackward(int64_t n, const float* dy, const float* x,
                           const float* w, float rstd, const float* residual,
                           float* dx, float* dw) {
    V dot = {};
    S::ForEach(n, [=, &dot](int64_t i, int64_t c) {
      const V product = S::Load(dy + i, c) * S::Load(x + i, c) * rstd;
      S::Store(S::Load(dw + i, c) + product, dw + i, c);
      dot += product * S::Load(w + i, c);
    });
    const float back = S::Sum(dot) / static_cast<float>(n) * rstd * rstd;
    S::ForEach(n, [=](int64_t i, int64_t c) {
      V value = S::Load(dy + i, c) * S::Load(w + i, c) * rstd -
                S::Load(x + i, c) * back;
      if (residual != nullptr) value += S::Load(residual + i, c);
      S::Store(value, dx + i, c);
    });
  }

  static void Rotate(int64_t heads, int64_t half, const float* cos,
                     const float* sin, float sign, float* x) {
    for (int64_t head = 0; head < heads; ++head, x += 2 * half) {
      S::ForEach(half, [=](int64_t i, int64_t c) {
        const V a = S::Load(x + i, c);
        const V b = S::Load(x + half + i, c);
        const V cosine = S::Load(cos + i, c);
        const V sine = S::Load(sin + i, c) * sign;
        S::Store(a * cosine - b * sine, x + i, c);
        S::Store(b * cosine + a * sine, x + half + i, c);
      });
    }
  }

  static void SwiGlu(int64_t n, const float* gate_up, float* out) {
    S::ForEach(n, [=](int64_t i, int64_t c) {
      const V gate = S::Load(gate_up + i, c);
      S::Store(gate * S::Load(gate_up + n + i, c) / (1.0f + S::Exp(-gate)),
               out + i, c);
    });
  }

  static void SwiGluBackward(int64_t n, const float* dy, float* gate_up) {
    S::ForEach(n, [=](int64_t i, int64_t c) {
      const V gate = S::Load(gate_up + i, c);
      const V up = S::Load(gate_up + n + i, c);
      const V sigmoid = 1.0f / (1.0f + S::Exp(-gate));
      const V scaled = S::Load(dy + i, c) * sigmoid;
      S::Store(scaled * up * (1.0f + gate * (1.0f - sigmoid)), gate_up + i, c);
      S::Store(scaled * gate, gate_up + n + i, c);
    });
  }

  static void CrossEntropy(int64_t n, int32_t target, float z_factor,
                           float scale, float* logits, float* losses) {
    if (target < 0) {
      losses[0] = losses[1] = 0;
      memset(logits, 0, n * sizeof(float));
      return;
    }
    const float hit = logits[target];
    const auto [top, sum] = S::Exponentiate(n, logits);
    const float log_z = top + logf(sum);
    losses[0] = top - hit + logf(sum);
    losses[1] = z_factor * log_z * log_z;
    const float factor = scale * (1 + 2 * z_factor * log_z) / sum;
    for (int64_t i = 0; i < n; ++i) logits[i] *= factor;
    logits[target] -= scale;
  }

  static double SumSquares(int64_t n, const float* x) {
    constexpr int64_t kRun = 256;  // Short enough to be summed in fp32.
    double sum = 0;
    for (int64_t i = 0; i < n; i += kRun) {
      sum += S::Dot(S::Min(kRun, n - i), x + i, x + i);
    }
    return sum;
  }
};

}  // namespace diloco::cpu

#endif  // WORKER_TRAIN_CPU_SIMD_ROWS_H_
