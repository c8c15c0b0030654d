// The plain ATen form of every operation. Arithmetic other than matrix products
// is done in fp32, whatever the type of the activations.
#include <cmath>

#include "common/tensor/layout.h"
#include "worker/train/kernels/ops.h"

namespace diloco {
namespace reference {
namespace {

using In = Ops::In;
using Out = Ops::Out;

at::Tensor Wide(In x) { return x.to(at::kFloat); }

void Product(In a, In b, In addend, Out out) {
  if (addend.defined()) {
    at::addmm_out(out, addend, a, b);
  } else {
    at::mm_out(out, a, b);
  }
}

void Accumulate(In a, In b, Out grad) {
  if (a.scalar_type() == at::kFloat) {
    grad.addmm_(a, b);
  } else {
    grad.add_(at::mm(a, b));
  }
}

Normed Norm(In x_ND, In w_D, double eps) {
  const at::Tensor wide_ND = Wide(x_ND);
  const at::Tensor rstd_N1 = (wide_ND.square().mean(1, true) + eps).rsqrt();
  return {(wide_ND * rstd_N1 * w_D).to(x_ND.scalar_type()), rstd_N1};
}

at::Tensor NormBackward(In dy_ND, In x_ND, In w_D, In rstd_N1, In residual_ND,
                        Out dw_D) {
  const at::Tensor unit_ND = x_ND * rstd_N1;
  dw_D.add_((dy_ND * unit_ND).sum(0));
  const at::Tensor dunit_ND = Wide(dy_ND) * w_D;
  const at::Tensor dx_ND =
      (dunit_ND - unit_ND * (dunit_ND * unit_ND).mean(1, true)) * rstd_N1;
  if (residual_ND.defined()) dx_ND.add_(residual_ND);
  return dx_ND.to(x_ND.scalar_type());
}

void Rotate(const RopeTable& table, In positions_N, float sign, Out x_NAd) {
  const at::Tensor cos = table.cos.index_select(0, positions_N).unsqueeze(1);
  const at::Tensor sin =
      table.sin.index_select(0, positions_N).unsqueeze(1) * sign;
  const std::vector<at::Tensor> halves = x_NAd.chunk(2, 2);
  const at::Tensor first = halves[0] * cos - halves[1] * sin;
  halves[1].copy_(halves[1] * cos + halves[0] * sin);
  halves[0].copy_(first);
}

// Attention with all scores of a sequence in memory: B sequences of T tokens.
class DenseAttention {
 public:
  DenseAttention(const Qkv& x, const Packing& packing)
      : length_(packing.sequence_length),
        heads_(x.q_NAd.size(1)),
        scale_(1 / std::sqrt(static_cast<double>(x.q_NAd.size(2)))),
        q_(ByHead(x.q_NAd)),
        k_(ByHead(x.k_NKd)),
        v_(ByHead(x.v_NKd)) {
    const at::Tensor index_T =
        at::ones({length_}, packing.positions_N.options()).cumsum(0);
    const at::Tensor distance_TT = index_T.unsqueeze(1) - index_T;
    const at::Tensor hidden_B1TT =
        distance_TT.lt(0) |
        distance_TT.gt(packing.positions_N.view({-1, 1, length_, 1}));
    p_BATT_ = at::matmul(q_, k_.mT())
                  .mul_(scale_)
                  .masked_fill_(hidden_B1TT, -INFINITY)
                  .softmax(-1);
  }

  at::Tensor Output() const { return ByToken(at::matmul(p_BATT_, v_)); }

  void Backward(In dout_NAd, const Qkv& gradients) const {
    const at::Tensor dout = ByHead(dout_NAd);
    const at::Tensor ds_BATT = at::matmul(dout, v_.mT());
    ds_BATT.sub_((ds_BATT * p_BATT_).sum(-1, true)).mul_(p_BATT_).mul_(scale_);
    gradients.q_NAd.copy_(ByToken(at::matmul(ds_BATT, k_)));
    SumHeads(ByToken(at::matmul(ds_BATT.mT(), q_)), gradients.k_NKd);
    SumHeads(ByToken(at::matmul(p_BATT_.mT(), dout)), gradients.v_NKd);
  }

 private:
  at::Tensor ByHead(In x) const {
    return Wide(RepeatHeads(x, heads_))
        .unflatten(0, {-1, length_})
        .transpose(1, 2);
  }
  static at::Tensor ByToken(In x_BATd) {
    return x_BATd.transpose(1, 2).contiguous().flatten(0, 1);
  }

  const int64_t length_, heads_;
  const double scale_;
  const at::Tensor q_, k_, v_;  // [B, A, T, d].
  at::Tensor p_BATT_;
};

Attended Attend(const Qkv& x, const Packing& packing) {
  return {DenseAttention(x, packing).Output().to(x.q_NAd.scalar_type()), {}};
}

void AttendBackward(In dout_NAd, const Qkv& x, const Attended&,
                    const Packing& packing, const Qkv& gradients) {
  DenseAttention(x, packing).Backward(dout_NAd, gradients);
}

at::Tensor SwiGlu(In gate_up) {
  const std::vector<at::Tensor> halves = gate_up.chunk(2, 1);
  return at::silu(halves[0]).mul_(halves[1]);
}

void SwiGluBackward(In dy_NF, Out gate_up) {
  const std::vector<at::Tensor> halves = gate_up.chunk(2, 1);
  const at::Tensor dup_NF = at::silu(halves[0]).mul_(dy_NF);
  halves[0].copy_(at::silu_backward(dy_NF * halves[1], halves[0]));
  halves[1].copy_(dup_NF);
}

at::Tensor CrossEntropy(In targets_N, double z_factor, double scale,
                        Out logits_NV) {
  const at::Tensor counts_N1 = Wide(targets_N.ge(0)).unsqueeze(1);
  const at::Tensor index_N1 = targets_N.clamp_min(0).to(at::kLong).unsqueeze(1);
  const at::Tensor x_NV = Wide(logits_NV);
  const at::Tensor hit_N1 = x_NV.gather(1, index_N1);
  const at::Tensor top_N1 = x_NV.amax(1, true);
  const at::Tensor sum_N1 = x_NV.sub_(top_N1).exp_().sum(1, true);
  const at::Tensor log_z_N1 = top_N1 + sum_N1.log();
  x_NV.mul_((log_z_N1 * (2 * z_factor) + 1) * counts_N1 * scale / sum_N1);
  logits_NV.copy_(x_NV.scatter_add_(1, index_N1, counts_N1 * -scale));
  return at::cat({log_z_N1 - hit_N1, log_z_N1.square() * z_factor}, 1) *
         counts_N1;
}

// One fp32 norm of the whole buffer would be inexact, and an fp64 norm would
// copy all its values.
at::Tensor SumSquares(In flat) {
  const at::Tensor norms = at::linalg_vector_norm(
      flat.view({-1, kAlignElements}), 2, at::IntArrayRef(1));
  return norms.to(at::kDouble).square_().sum();
}

void UpdateAdamW(const AdamWGroup& group, const AdamWStep& step) {
  const auto correction = [&](double beta) {
    return Wide((step.number.to(at::kDouble) * std::log(beta)).expm1().neg());
  };
  const auto commit = [&](In to, In value) {
    to.copy_(at::where(step.skip.ne(0), to, value));
  };
  for (size_t i = 0; i < group.values.size(); ++i) {
    const at::Tensor grad = group.grads[i].div_(step.divisor);
    In mean = group.exp_avg[i];
    In square = group.exp_avg_sq[i];
    commit(mean, mean.lerp(grad, 1 - step.beta1));
    commit(square, square.lerp(grad.square_(), 1 - step.beta2));
    const at::Tensor root =
        (square / correction(step.beta2)).sqrt_().add_(step.eps);
    const at::Tensor decayed =
        group.values[i] * (1 - step.lr * group.weight_decay);
    commit(group.values[i],
           decayed.addcdiv_(mean, root.mul_(correction(step.beta1)), -step.lr));
  }
}

}  // namespace
}  // namespace reference

Ops ReferenceOps() {
  return {
      .empty = [](at::IntArrayRef sizes,
                  Ops::In like) { return at::empty(sizes, like.options()); },
      .product = reference::Product,
      .accumulate = reference::Accumulate,
      .norm = reference::Norm,
      .norm_backward = reference::NormBackward,
      .rotate = reference::Rotate,
      .attend = reference::Attend,
      .attend_backward = reference::AttendBackward,
      .swiglu = reference::SwiGlu,
      .swiglu_backward = reference::SwiGluBackward,
      .cross_entropy = reference::CrossEntropy,
      .sum_squares = reference::SumSquares,
      .adamw = reference::UpdateAdamW};
}

at::Tensor RepeatHeads(const at::Tensor& x_NKd, int64_t heads) {
  if (x_NKd.size(1) == heads) return x_NKd;
  return x_NKd.unsqueeze(2)
      .expand({-1, -1, heads / x_NKd.size(1), -1})
      .contiguous()
      .flatten(1, 2);
}

void SumHeads(const at::Tensor& x_NAd, const at::Tensor& out_NKd) {
  at::Tensor out = out_NKd;
  at::sum_out(out, x_NAd.to(out.scalar_type()).unflatten(1, {out.size(1), -1}),
              2);
}

}  // namespace diloco
