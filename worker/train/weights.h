// The model's tensors as views into flat buffers that follow the Layout.
#ifndef WORKER_TRAIN_WEIGHTS_H_
#define WORKER_TRAIN_WEIGHTS_H_

#include <vector>

#include "absl/types/span.h"
#include "common/model/model_config.h"
#include "common/tensor/layout.h"
#include "worker/train/torch_headers.h"

namespace diloco {

struct Weight {
  at::Tensor value;  // In the type of the activations.
  at::Tensor grad;   // fp32; undefined where nothing is trained.
};

// Matrices [outputs, inputs] that share their input, and whose outputs lie side
// by side. Neighbours in the buffer are joined, so they cost one product.
using Projection = std::vector<Weight>;

struct BlockWeights {
  Weight input_norm, post_norm;
  Weight q_norm, k_norm;  // Undefined without qk_norm.
  // The biases of qkv; empty without attention_bias.
  std::vector<Weight> biases;
  Projection qkv, out, gate_up, down;
};

struct ModelWeights {
  Weight embedding;
  std::vector<BlockWeights> blocks;
  Weight final_norm;
  Projection head;  // The embedding itself when tied.
};

// The layout must have all of the model's tensors. A `grad_layout` has the same
// neighbours at other offsets.
ModelWeights BindWeights(const ModelConfig& config, const Layout& layout,
                         const at::Tensor& values, const at::Tensor& grads = {},
                         const Layout* grad_layout = nullptr);

// A tensor over host memory that it does not own.
inline at::Tensor ValuesOver(absl::Span<const float> values) {
  return at::from_blob(const_cast<float*>(values.data()), {std::ssize(values)},
                       at::kFloat);
}

// Kernels that run over a whole buffer take it in pieces of this many elements.
// That bounds their temporaries and keeps their indices within 32 bits.
inline constexpr int64_t kPieceElements = 1 << 26;
// Copies between flat buffers of any type and device.
void CopyInPieces(const at::Tensor& from, const at::Tensor& to);

}  // namespace diloco

#endif  // WORKER_TRAIN_WEIGHTS_H_
