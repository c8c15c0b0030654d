#include "common/model/training_cost.h"

#include <algorithm>
#include <functional>
#include <numeric>

#include "common/model/fragments.h"

namespace diloco {
namespace {

int64_t ProductOf(absl::Span<const int64_t> sizes) {
  return std::accumulate(sizes.begin(), sizes.end(), int64_t{1},
                         std::multiplies());
}

}  // namespace

double TrainingFlopsPerToken(const ModelConfig& model, int64_t seq_len) {
  const int64_t q = model.heads * model.head_dim;
  const int64_t kv = model.kv_heads * model.head_dim;
  const int64_t block =
      model.hidden * (2 * q + 2 * kv + 3 * model.ffn) + q * seq_len;
  return 6 *
         static_cast<double>(model.layers * block + model.hidden * model.vocab);
}

double NewtonSchulzFlops(const TensorDecl& matrix) {
  const auto shape = absl::MakeConstSpan(matrix.shape);
  const auto [least, most] = std::ranges::minmax(shape.last(2));
  const auto side = static_cast<double>(least);
  return 5 * static_cast<double>(ProductOf(shape.first(shape.size() - 2))) *
         side * side * (4 * static_cast<double>(most) + 2 * side);
}

// Each chunk reads the head and rewrites its gradient, so it must not be small.
int64_t LogitRows(const ModelConfig& model, bool gpu) {
  const int64_t rows = (gpu ? 1 << 28 : 1 << 25) / model.vocab;
  return rows < 256 ? rows : rows - rows % 128;
}

uint64_t TrainingStateBytes(int64_t elements, TrainingMode mode) {
  return static_cast<uint64_t>(elements) * (mode.gpu && mode.bf16 ? 18 : 16);
}

namespace {

int64_t NamedLayers(const ModelConfig& model) {
  return std::max<int64_t>(CountLayers(*model.named_tensors), 1);
}

// Returns the bytes of a pass over one sequence, by the formula of
// worker/python/diloco/train/memory.py.
uint64_t TransformersSequenceBytes(const ModelConfig& model, int64_t length,
                                   TrainingMode mode) {
  const TransformersModel& measured = *model.transformers;
  const auto values =
      static_cast<double>(std::max<int64_t>(measured.activations, 1));
  const auto tokens = static_cast<double>(length);
  double kept = 4 * values;
  if (mode.gpu && mode.bf16) {
    kept = measured.activation_bytes > 0
               ? static_cast<double>(measured.activation_bytes)
               : 3 * values;
  }
  kept += tokens * static_cast<double>(measured.score_bytes);
  if (mode.recompute) {
    // A block's gradients are about as large as what it keeps.
    kept *= std::min(
        1.0, static_cast<double>(measured.recomputed_activations) / values +
                 1 / static_cast<double>(NamedLayers(model)));
  }
  // An eighth of the logits exists at a time, with 8 bytes for each.
  return static_cast<uint64_t>(
      std::min(1e18, tokens * (kept + static_cast<double>(model.vocab))));
}

uint64_t AdamWStateBytes(const ModelConfig& model, int64_t elements,
                         TrainingMode mode, int ranks, Sharding sharding) {
  if (ranks == 1 || sharding == Sharding::kNone)
    return TrainingStateBytes(elements, mode);
  const bool narrow = mode.gpu && mode.bf16;
  if (model.transformers) {
    // FSDP2 has the embeddings and two blocks whole, and a block's gradients.
    // worker/python/diloco/train/memory.py has the same formula.
    int64_t ends = 0;
    for (const TensorDecl& tensor : *model.named_tensors) {
      if (!tensor.shape.empty() && tensor.shape[0] == model.vocab)
        ends += ProductOf(tensor.shape);
    }
    const int64_t block = (elements - ends) / NamedLayers(model);
    return (narrow ? 2 : 4) * (ends + 2 * block) + 4 * block +
           16 * elements / ranks;
  }
  const int64_t working = elements * (narrow ? 2 : 4);
  if (sharding == Sharding::kOptimizer)
    return working + 4 * elements + (narrow ? 12 : 8) * elements / ranks;
  // Whole gradients exist for the embedding, the head and two blocks.
  const int64_t ends = model.vocab * model.hidden * (model.tied ? 1 : 2);
  const int64_t blocks =
      (elements - ends) * 2 / std::max<int64_t>(model.layers, 2);
  return working + 4 * (ends + blocks) + 16 * elements / ranks;
}

}  // namespace

uint64_t RankStateBytes(const ModelConfig& model, int64_t elements,
                        TrainingMode mode, int ranks, Sharding sharding) {
  const uint64_t bytes =
      AdamWStateBytes(model, elements, mode, ranks, sharding);
  if (!mode.optimizer->orthogonalizes) return bytes;
  int64_t hidden = 0;
  for (const TensorDecl& tensor : ModelTensors(model)) {
    // The named tensors of a model do not tell its head from a hidden matrix.
    if (tensor.tensor_class == TensorClass::kMatrix &&
        !(model.transformers && tensor.shape[0] == model.vocab))
      hidden += ProductOf(tensor.shape);
  }
  return bytes - 4 * hidden / (sharding == Sharding::kNone ? 1 : ranks);
}

uint64_t ActivationBytes(const ModelConfig& model, int64_t tokens,
                         TrainingMode mode) {
  if (model.transformers) return TransformersSequenceBytes(model, tokens, mode);
  const int64_t q = model.heads * model.head_dim;
  const int64_t kv = model.kv_heads * model.head_dim;
  const int64_t block = 4 * model.hidden + 2 * q + 2 * kv + 3 * model.ffn +
                        (model.qk_norm ? q + kv : 0);
  const int64_t kept = mode.recompute ? model.layers * model.hidden + block
                                      : model.layers * block;
  const int64_t gradients = 4 * model.hidden + model.ffn;
  const int64_t logits =
      std::min(tokens, LogitRows(model, mode.gpu)) * model.vocab;
  // The Newton-Schulz steps follow the passes. They hold their input, the last
  // result, the next one, and two Gram matrices.
  const int64_t widest = std::max({model.hidden, q, model.ffn});
  const int64_t orthogonalizing =
      mode.optimizer->orthogonalizes
          ? model.hidden * (3 * widest + 2 * model.hidden)
          : 0;
  return static_cast<uint64_t>(
             std::max(tokens * (kept + gradients) + logits, orthogonalizing)) *
         (mode.gpu && mode.bf16 ? 2 : 4);
}

}  // namespace diloco
