// The transformer's shape, and the parameters it declares. Torch-free.
#ifndef COMMON_MODEL_MODEL_CONFIG_H_
#define COMMON_MODEL_MODEL_CONFIG_H_

#include <cstdint>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "absl/status/statusor.h"
#include "common/model/rope_scaling.h"
#include "common/tensor/layout.h"

namespace diloco {

// Describes a model that the Python package builds with `transformers`, as
// `config init` has measured it. Workers get none of these fields.
struct TransformersModel {
  bool is_new = false;               // The initial weights are random.
  bool separates_documents = false;  // Restarted positions end the attention.
  int64_t active_parameters = 0;     // The parameters that one token uses.
  // The values that one token keeps for the backward pass, without and with
  // recomputation.
  int64_t activations = 0;
  int64_t recomputed_activations = 0;
  // The key of config.json that states the context. It is empty if the shape of
  // a tensor depends on the context.
  std::string context_key = {};
  // What one token keeps in bf16, and what it adds for each token of its
  // sequence. The first is 0 if the model's layers keep weights in fp32.
  int64_t activation_bytes = 0;
  int64_t score_bytes = 0;

  friend bool operator==(const TransformersModel&,
                         const TransformersModel&) = default;
};

// A Llama-style decoder: RMSNorm, RoPE (half rotation), grouped-query
// attention, SwiGLU. Names follow the Hugging Face config in spirit.
struct ModelConfig {
  int64_t layers = 0;
  int64_t hidden = 0;
  int64_t heads = 0;
  int64_t kv_heads = 0;
  int64_t head_dim = 0;  // 0 in a run file: hidden / heads.
  int64_t ffn = 0;
  int64_t vocab = 0;
  bool tied = false;     // The head shares the embedding.
  bool qk_norm = false;  // RMSNorm of queries and keys per head (Qwen3 style).
  bool attention_bias = false;  // Of queries, keys and values (Qwen2 style).
  double rope_theta = 10000.0;
  RopeScaling rope_scaling;
  double rms_norm_eps = 1e-5;
  int64_t max_positions = 0;  // 0 in a run file: the run's seq_len.
  double z_loss = 0;          // Factor of the squared log-partition term.
  // Positions of a model whose attention slides over the last max_positions of
  // them, as its exports state; 0: it does not slide.
  int64_t sliding_positions = 0;
  // Ids that begin, end (each of them) and pad a text, where the run starts
  // from a model that says so: for its exports. Empty: as the tokenizer has
  // them.
  std::vector<int32_t> bos_ids, eos_ids, pad_ids;
  // If set, the model is these tensors and nothing above applies: its workers
  // bring the architecture (named_tensors.h). Copies share the list.
  std::shared_ptr<const std::vector<TensorDecl>> named_tensors = nullptr;
  // If set, the trainer `transformers` trains those tensors, and vocab,
  // max_positions, z_loss and the special ids apply after all.
  std::optional<TransformersModel> transformers = std::nullopt;

  // Returns whether a user's Python loop owns the optimiser, the schedule, the
  // data and the evaluation.
  bool HasOwnLoop() const { return named_tensors && !transformers; }

  friend bool operator==(const ModelConfig&, const ModelConfig&) = default;
};

// "256 positions", for messages; and why there are no more, where they slide.
std::string PositionsText(const ModelConfig& config);

// Bounds and divisibility (heads by kv_heads, head_dim even, ...).
absl::Status ValidateModel(const ModelConfig& config);

// All parameters in declaration order, Hugging Face names, with classes; all
// in fragment 0 (one fragment). Tied: no lm_head.weight.
std::vector<TensorDecl> ModelTensors(const ModelConfig& config);

}  // namespace diloco

#endif  // COMMON_MODEL_MODEL_CONFIG_H_
