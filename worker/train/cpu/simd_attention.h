// Causal attention of one head. Scores exist for a strip of queries at a time,
// and only up to the strip's last key. The backward pass recomputes them.
#ifndef WORKER_TRAIN_CPU_SIMD_ATTENTION_H_
#define WORKER_TRAIN_CPU_SIMD_ATTENTION_H_

#include "worker/train/cpu/simd.h"
#include "worker/train/cpu/simd_product.h"
#include "worker/train/cpu/simd_vector.h"

namespace diloco::cpu {

template <typename Isa>
class SimdAttention {
  using S = SimdVector<Isa>;
  using P = SimdProduct<Isa>;
  using Packed = typename P::Packed;

 public:
  static void Forward(const Head& h, float* scratch) {
    const Packed keys = PackScaledKeys(h, scratch);
    const Packed values = P::Pack(h.length, h.dim, Plain(h.v), scratch);
    const Rows scores = {scratch, Whole(h.length) + 16};
    for (int64_t i = 0; i < h.length; i += kStrip) {
      const int64_t rows = S::Min(kStrip, h.length - i);
      const int64_t seen = i + rows;
      for (int64_t j = 0; j < seen; j += kBlock) {
        P::Multiply(rows, Whole(S::Min(kBlock, seen - j)), h.dim,
                    Plain(P::At(h.q, i)), keys.From(0, j), {},
                    P::At(scores, 0, j));
      }
      float sums[kStrip];
      for (int64_t r = 0; r < rows; ++r) {
        float* row = scores.data + r * scores.row;
        Mask(i + r + 1, Whole(seen), row);
        const auto [top, sum] = S::Exponentiate(Whole(seen), row);
        sums[r] = sum;
        h.log_sum[i + r] = top + logf(sum);
      }
      const Rows out = P::At(h.out, i);
      for (int64_t j = 0; j < seen; j += kBlock) {
        P::Multiply(rows, h.dim, S::Min(kBlock, seen - j),
                    Plain(P::At(scores, 0, j)), values.From(j, 0),
                    j == 0 ? Rows{} : out, out);
      }
      for (int64_t r = 0; r < rows; ++r) {
        Scale(h.dim, 1 / sums[r], out.data + r * out.row);
      }
    }
  }

  static void Backward(const Head& h, const HeadGradients& d, float* scratch) {
    const Packed keys_t = PackScaledKeys(h, scratch);
    const Packed values_t = P::Pack(h.dim, h.length, Transposed(h.v), scratch);
    const Packed keys = P::Pack(h.length, h.dim, Plain(h.k), scratch);
    const Rows p = {scratch, kBlock + 16};
    const Rows ds = {p.data + kStrip * p.row, p.row};
    for (int64_t i = 0; i < h.length; i += kStrip) {
      const int64_t rows = S::Min(kStrip, h.length - i);
      const Matrix q = Plain(P::At(h.q, i));
      const Matrix dout = Plain(P::At(d.out, i));
      const Rows dq = P::At(d.q, i);
      float* rest = ds.data + kStrip * ds.row;
      const Packed packed_q = P::Pack(rows, h.dim, q, rest);
      const Packed packed_dout = P::Pack(rows, h.dim, dout, rest);
      float means[kStrip];
      for (int64_t r = i; r < i + rows; ++r) {
        means[r - i] = S::Dot(h.dim, d.out.data + r * d.out.row,
                              h.out.data + r * h.out.row);
        memset(d.k.data + r * d.k.row, 0, h.dim * sizeof(float));
        memset(d.v.data + r * d.v.row, 0, h.dim * sizeof(float));
      }
      for (int64_t j = 0; j < i + rows; j += kBlock) {
        const int64_t n = S::Min(kBlock, i + rows - j);
        P::Multiply(rows, Whole(n), h.dim, q, keys_t.From(0, j), {}, p);
        P::Multiply(rows, Whole(n), h.dim, dout, values_t.From(0, j), {}, ds);
        for (int64_t r = 0; r < rows; ++r) {
          Mask(i + r + 1 - j, Whole(n), p.data + r * p.row);
          SoftmaxBackward(Whole(n), h.log_sum[i + r], means[r], ScoreScale(h),
                          p.data + r * p.row, ds.data + r * ds.row);
        }
        const Rows dk = P::At(d.k, j);
        const Rows dv = P::At(d.v, j);
        P::Multiply(rows, h.dim, n, Plain(ds), keys.From(j, 0),
                    j == 0 ? Rows{} : dq, dq);
        P::Multiply(n, h.dim, rows, Transposed(ds), packed_q, dk, dk);
        P::Multiply(n, h.dim, rows, Transposed(p), packed_dout, dv, dv);
      }
    }
  }

 private:
  static Matrix Plain(Rows x) { return {x.data, x.row, 1}; }
  static Matrix Transposed(Rows x) { return {x.data, 1, x.row}; }
  static int64_t Whole(int64_t n) { return S::RoundUp(n, S::kLanes); }
  static float ScoreScale(const Head& h) {
    return 1 / sqrtf(static_cast<float>(h.dim));
  }
  static void Scale(int64_t n, float factor, float* x) {
    for (int64_t i = 0; i < n; ++i) x[i] *= factor;
  }
  static void Mask(int64_t first, int64_t end, float* scores) {
    for (int64_t i = first < 0 ? 0 : first; i < end; ++i) scores[i] = -INFINITY;
  }

  static Packed PackScaledKeys(const Head& h, float*& scratch) {
    float* const first = scratch;
    const Packed keys = P::Pack(h.dim, h.length, Transposed(h.k), scratch);
    Scale(scratch - first, ScoreScale(h), first);
    return keys;
  }

  // Turns scores into probabilities, and the gradient of the probabilities
  // into that of the unscaled scores.
  static void SoftmaxBackward(int64_t n, float log_sum, float mean, float scale,
                              float* scores, float* gradient) {
    for (int64_t i = 0; i < n; i += S::kLanes) {
      const auto p = S::Exp(S::Load(scores + i) - log_sum);
      S::Store(p, scores + i);
      S::Store(p * scale * (S::Load(gradient + i) - mean), gradient + i);
    }
  }
};

}  // namespace diloco::cpu

#endif  // WORKER_TRAIN_CPU_SIMD_ATTENTION_H_
