// The operations that the transformer is made of, as a table. ReferenceOps()
// fills it with plain ATen code that runs anywhere. A device replaces entries
// with faster ones, and the self-test compares each with the reference.
//
// Activations are fp32 or bf16; the gradients of weights are always fp32. No
// operation waits for the device.
//
// Legend: N tokens, D width, A query heads, K key/value heads, d head size,
// F MLP width, V vocabulary, P positions.
#ifndef WORKER_TRAIN_KERNELS_OPS_H_
#define WORKER_TRAIN_KERNELS_OPS_H_

#include <cstdint>
#include <functional>
#include <vector>

#include "worker/train/torch_headers.h"

namespace diloco {

// How the tokens of a micro-batch divide into documents. A token attends to its
// own document only, and no document crosses from one sequence into the next.
struct Packing {
  at::Tensor positions_N;  // int32: each token's place in its document.
  at::Tensor boundaries;   // int32: each document's first token, then N.
  int64_t longest = 0;
  int64_t sequence_length = 0;
};

// fp32 cosines and sines, [P, d / 2].
struct RopeTable {
  at::Tensor cos;
  at::Tensor sin;
};

// Views whose last two dimensions are contiguous.
struct Qkv {
  at::Tensor q_NAd, k_NKd, v_NKd;
};

struct Attended {
  at::Tensor out_NAd;             // Contiguous.
  std::vector<at::Tensor> saved;  // What the same op's backward pass needs.
  bool by_cudnn = false;
};

struct Normed {
  at::Tensor y_ND;
  at::Tensor rstd_N1;  // fp32.
};

// Pieces of the flat buffers that share a weight decay.
struct AdamWGroup {
  std::vector<at::Tensor> values, grads, exp_avg, exp_avg_sq;
  double weight_decay = 0;
};

struct AdamWStep {
  double lr = 0, beta1 = 0, beta2 = 0, eps = 0;
  // fp32 scalars on the device.
  at::Tensor number;   // Counts from 1.
  at::Tensor divisor;  // The gradients' divisor.
  at::Tensor skip;     // 1 leaves values and moments as they are; otherwise 0.
};

struct Ops {
  using In = const at::Tensor&;
  using Out = at::Tensor&;

  // An uninitialised tensor with the type and device of `like`.
  std::function<at::Tensor(at::IntArrayRef sizes, In like)> empty;
  // out = a b + addend. The addend may be undefined, or `out` itself.
  std::function<void(In a, In b, In addend, Out out)> product;
  // grad += a b, where grad is fp32.
  std::function<void(In a, In b, Out grad)> accumulate;

  // RMSNorm of contiguous rows.
  std::function<Normed(In x_ND, In w_D, double eps)> norm;
  // Adds to dw_D, and returns the gradient of x plus `residual_ND`, if defined.
  std::function<at::Tensor(In dy_ND, In x_ND, In w_D, In rstd_N1,
                           In residual_ND, Out dw_D)>
      norm_backward;

  // Rotates the pairs (x[i], x[i + d/2]) in place. A sign of -1 rotates back,
  // which is also the gradient.
  std::function<void(const RopeTable&, In positions_N, float sign, Out x_NAd)>
      rotate;

  // Causal grouped-query attention.
  std::function<Attended(const Qkv&, const Packing&)> attend;
  std::function<void(In dout_NAd, const Qkv&, const Attended&, const Packing&,
                     const Qkv& gradients)>
      attend_backward;

  // silu(gate) * up, from [N, 2F] to [N, F].
  std::function<at::Tensor(In gate_up)> swiglu;
  // Replaces gate_up by its gradient.
  std::function<void(In dy_NF, Out gate_up)> swiglu_backward;

  // Returns each row's cross-entropy and z-loss as fp32 [N, 2], and replaces
  // the logits by the gradient of `scale` times their sum. Targets are int32;
  // -1 leaves a row out.
  std::function<at::Tensor(In targets_N, double z_factor, double scale,
                           Out logits_NV)>
      cross_entropy;

  // An fp64 scalar. The buffer's length is a multiple of kAlignElements.
  std::function<at::Tensor(In flat)> sum_squares;
  // May overwrite the gradients.
  std::function<void(const AdamWGroup&, const AdamWStep&)> adamw;
};

Ops ReferenceOps();

// The width of the logits on `device`. A GPU's fast matrix products need rows
// that are multiples of 16 bytes. The extra logits are minus infinity.
inline constexpr int64_t kLogitBlock = 64;
inline int64_t LogitColumns(int64_t vocab, at::Device device) {
  return device.is_cpu() || vocab % 8 == 0
             ? vocab
             : at::divup(vocab, kLogitBlock) * kLogitBlock;
}

// Repeats each key/value head for the query heads that share it.
at::Tensor RepeatHeads(const at::Tensor& x_NKd, int64_t heads);
// The gradient of RepeatHeads.
void SumHeads(const at::Tensor& x_NAd, const at::Tensor& out_NKd);

}  // namespace diloco

#endif  // WORKER_TRAIN_KERNELS_OPS_H_
