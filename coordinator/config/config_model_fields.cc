// The keys of the section `model`.
#include <string>
#include <utility>
#include <vector>

#include "coordinator/config/config_fields.h"

namespace diloco {
namespace {

void AddRopeScaling(FieldTable& table, RopeScaling* scaling) {
  std::vector<std::pair<std::string, RopeScaling::Kind>> kinds;
  for (const RopeScaling::Kind kind : kRopeScalings) {
    kinds.emplace_back(RopeScalingName(kind), kind);
  }
  table.Add({.path = "model.rope_scaling.type",
             .value = Choice<RopeScaling::Kind>(&scaling->kind, kinds),
             .doc = "RoPE scaling for longer contexts. `linear` scales all "
                    "frequencies; `llama3` leaves the high ones unchanged."});
  table.Add({.path = "model.rope_scaling.factor",
             .value = Real(&scaling->factor, {1, 1e6}),
             .doc = "RoPE scaling factor."});
  table.Add({.path = "model.rope_scaling.low_freq_factor",
             .value = Real(&scaling->low_freq_factor, {0, 1e6}),
             .doc = "For `llama3`: frequencies with fewer rotations than this "
                    "over `original_positions` are fully scaled."});
  table.Add({.path = "model.rope_scaling.high_freq_factor",
             .value = Real(&scaling->high_freq_factor, {0, 1e6}),
             .doc = "For `llama3`: frequencies with more rotations than this "
                    "are not scaled."});
  table.Add({.path = "model.rope_scaling.original_positions",
             .value = Count(&scaling->original_positions, 0, 1 << 24),
             .doc = "For `llama3`: the context length before scaling."});
}

}  // namespace

void AddModelFields(FieldTable& table, RunConfig* config,
                    const std::string& base) {
  ModelConfig* model = &config->model;
  table.Add({.path = "model.from",
             .value = OrWord(
                 Path(&config->model_dir, base), "config",
                 [config] { return config->model_dir.empty(); },
                 [config] { config->model_dir.clear(); }),
             .doc = "A Hugging Face directory or hub name to start from, a "
                    "`.safetensors` file for Python workers, or "
                    "`config` for a new model with the shape given here."});
  table.Add({.path = "model.trainer",
             .value = Choice<bool>(&config->names_transformers,
                                   {{"auto", false}, {"transformers", true}}),
             .doc = "`auto` is the built-in trainer, or your own Python loop "
                    "if `from` is a `.safetensors` file. `transformers` trains "
                    "any causal language model from the file that `config "
                    "init` has written for it."});
  table.Add({.path = "model.layers",
             .value = Count(&model->layers, 1, 1024),
             .doc = "Number of transformer blocks. Required for a new model."});
  table.Add({.path = "model.hidden",
             .value = Count(&model->hidden, 2, 1 << 17),
             .doc = "Width of the residual stream. Required for a new model."});
  table.Add({.path = "model.heads",
             .value = Count(&model->heads, 1, 1024),
             .doc = "Number of query heads. Required for a new model."});
  table.Add({.path = "model.kv_heads",
             .value = Count(&model->kv_heads, 1, 1024),
             .doc = "Number of key and value heads; must divide `heads`. "
                    "Default: `heads`."});
  table.Add(
      {.path = "model.head_dim",
       .value = Count(&model->head_dim, 2, 1024),
       .doc =
           "Width of each head; must be even. Default: `hidden` / `heads`."});
  table.Add(
      {.path = "model.ffn",
       .value = Count(&model->ffn, 1, 1 << 20),
       .doc =
           "Inner width of the feed-forward block. Required for a new model."});
  table.Add({.path = "model.vocab",
             .value = Count(&model->vocab, 2, 1 << 24),
             .doc = "Vocabulary size; every token id must be below it. "
                    "Required for a new model."});
  table.Add(
      {.path = "model.tied",
       .value = Bool(&model->tied),
       .doc = "Share weights between the embedding and the output head."});
  table.Add({.path = "model.qk_norm",
             .value = Bool(&model->qk_norm),
             .doc = "Apply RMSNorm to each head's queries and keys (Qwen3)."});
  table.Add({.path = "model.attention_bias",
             .value = Bool(&model->attention_bias),
             .doc = "Add biases to queries, keys and values (Qwen2)."});
  table.Add({.path = "model.rope_theta",
             .value = Real(&model->rope_theta, {1, 1e9}),
             .doc = "Base of the rotary position embedding (RoPE)."});
  AddRopeScaling(table, &model->rope_scaling);
  table.Add({.path = "model.rms_norm_eps",
             .value = Real(&model->rms_norm_eps, {0, 0.1, true}),
             .doc = "RMSNorm epsilon."});
  table.Add({.path = "model.max_positions",
             .value = Count(&model->max_positions, 1, 1 << 24),
             .doc = "Maximum sequence length. Default: `data.seq_len`."});
  table.Add({.path = "model.z_loss",
             .value = Real(&model->z_loss, {0, 1}),
             .doc = "Coefficient of the z-loss, the squared log-partition."});
}

}  // namespace diloco
