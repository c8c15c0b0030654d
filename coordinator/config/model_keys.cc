#include "coordinator/config/model_keys.h"

#include <algorithm>

#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "common/base/status_macros.h"
#include "common/model/hf_directory.h"
#include "common/model/tensor_file.h"
#include "common/model/transformers_model.h"
#include "coordinator/config/presets.h"

namespace diloco {
namespace {

constexpr const char* kShapeKeys[] = {"model.layers",
                                      "model.hidden",
                                      "model.heads",
                                      "model.kv_heads",
                                      "model.head_dim",
                                      "model.ffn",
                                      "model.vocab",
                                      "model.tied",
                                      "model.qk_norm",
                                      "model.rope_theta",
                                      "model.rms_norm_eps",
                                      "model.max_positions",
                                      "model.attention_bias",
                                      "model.rope_scaling.type",
                                      "model.rope_scaling.factor",
                                      "model.rope_scaling.low_freq_factor",
                                      "model.rope_scaling.high_freq_factor",
                                      "model.rope_scaling.original_positions"};

// A pipelined sync takes as long as its uploads plus one fragment's download.
constexpr uint32_t kPipelinedFragments = 16;

constexpr char kNeedsInitialFile[] =
    "transformers needs a model.from that `dilococtl config init --model NAME "
    "--trainer transformers` has written; NAME may be the directory of an "
    "export";

// Reads a model that has files: a Hugging Face directory for the built-in
// trainer, or an initial file for the trainer `transformers`.
absl::StatusOr<ModelConfig> ReadModelOf(FileSystem* fs,
                                        const RunConfig& config) {
  if (!config.names_transformers) return ReadHfConfig(fs, config.model_dir);
  if (!fs->Exists(config.model_dir)) {
    return absl::NotFoundError(
        config.model_dir +
        " is missing; copy it from where config init wrote it, or move this "
        "file away and repeat that command");
  }
  ASSIGN_OR_RETURN(ModelConfig model,
                   ReadTensorFileModel(fs, config.model_dir));
  const absl::Status applied =
      ApplyTrainerAttachment(fs, config.model_dir, model);
  if (absl::IsNotFound(applied)) {
    return absl::InvalidArgumentError(absl::StrCat(
        applied.message(), ", and the trainer ", kNeedsInitialFile));
  }
  RETURN_IF_ERROR(applied);
  return model;
}

void ResolveTransformer(FileSystem* fs, const FieldTable& table,
                        ConfigErrors& errors, RunConfig& config) {
  const auto error = [&](absl::string_view key, absl::string_view message) {
    errors.Add(table.Where(key), key, message);
  };
  if (!table.IsSet("data.seq_len")) {
    error("data.seq_len",
          absl::StrCat("required key is missing; expected ",
                       table.Find("data.seq_len")->value.expected));
  }
  ModelConfig& model = config.model;
  if (!config.model_dir.empty()) {
    for (const char* key : kShapeKeys) {
      if (!table.IsSet(key)) continue;
      error(key, absl::StrCat("comes from ", config.model_dir,
                              config.names_transformers ? "" : "/config.json",
                              " (model.from); remove it here"));
    }
    absl::StatusOr<ModelConfig> from = ReadModelOf(fs, config);
    if (!from.ok()) {
      error("model.from", from.status().message());
      return;
    }
    const double z_loss = model.z_loss;
    model = *from;
    model.z_loss = z_loss;
  } else {
    bool complete = true;
    for (const char* key : {"model.layers", "model.hidden", "model.heads",
                            "model.ffn", "model.vocab"}) {
      if (table.IsSet(key)) continue;
      complete = false;
      error(key, "required key is missing (or give model.from: DIR)");
    }
    if (!complete) return;
    if (model.kv_heads == 0) model.kv_heads = model.heads;
    if (model.head_dim == 0 && model.heads > 0) {
      if (model.hidden % model.heads != 0) {
        error("model.hidden",
              absl::StrCat(model.hidden, " is not a multiple of model.heads ",
                           model.heads, "; or set model.head_dim"));
        return;
      }
      model.head_dim = model.hidden / model.heads;
    }
    if (model.max_positions == 0) model.max_positions = config.train.seq_len;
  }
  // Without a good seq_len its own error stands in the list already.
  if (config.train.seq_len == 0) return;
  if (model.max_positions < config.train.seq_len) {
    error("data.seq_len",
          absl::StrCat(config.train.seq_len, " is more than the model's ",
                       PositionsText(model)));
  }
  if (model.transformers && !model.transformers->separates_documents &&
      config.data.masked) {
    error(
        "data.packing",
        "masked is not possible, because this architecture lets a document "
        "see the one before it even if the positions restart; remove the key");
  }
  if (const absl::Status valid = ValidateModel(model); !valid.ok()) {
    error("model", valid.message());
  }
}

void ResolveNamedTensors(FileSystem* fs, FieldTable& table,
                         ConfigErrors& errors, RunConfig& config) {
  const auto model = ReadTensorFileModel(fs, config.model_dir);
  if (!model.ok()) {
    errors.Add(table.Where("model.from"), "model.from",
               model.status().message());
    return;
  }
  config.model = *model;
  if (ModelConfig described;
      ApplyTrainerAttachment(fs, config.model_dir, described).ok()) {
    errors.Add(table.Where("model.from"), "model.trainer",
               "must be transformers, for which config init wrote model.from");
    return;
  }
  for (const Field& field : table.fields()) {
    const std::string& key = field.path;
    if (!table.IsSet(key) || KeyApplies(config, key)) continue;
    if (key == "eval.shard" || key == "eval.sets" || key == "eval.text" ||
        key == "data.manifest") {
      errors.Add(table.Where(key), key, kLeftToPython);
    } else {
      table.Warn(errors, key, kLeftToPython);
    }
  }
  // A step may have any number of tokens.
  config.train = {.tokens = config.train.tokens,
                  .batch_tokens = config.train.batch_tokens,
                  .seq_len = 1,
                  .max_skipped_steps = config.train.max_skipped_steps};
  // The probe's trial steps could not be undone in the user's optimiser.
  config.join.probe = false;
}

}  // namespace

void ResolveModel(FileSystem* fs, FieldTable& table, ConfigErrors& errors,
                  RunConfig& config) {
  const bool has_tensors = IsTensorFile(fs, config.model_dir);
  if (config.names_transformers && !has_tensors) {
    errors.Add(table.Where("model.trainer"), "model.trainer",
               kNeedsInitialFile);
  } else if (has_tensors && !config.names_transformers) {
    ResolveNamedTensors(fs, table, errors, config);
  } else {
    ResolveTransformer(fs, table, errors, config);
  }
}

bool IsShapeKey(absl::string_view key) {
  return std::find(std::begin(kShapeKeys), std::end(kShapeKeys), key) !=
         std::end(kShapeKeys);
}

bool KeyApplies(const RunConfig& config, absl::string_view key) {
  constexpr absl::string_view kTrainerKeys[] = {
      "model.",          "data.",           "eval.",      "train.optimizer.",
      "train.schedule.", "train.precision", "join.probe", "join.ramp_steps"};
  return !config.model.HasOwnLoop() || key == "model.from" ||
         key == "data.tokenizer" ||
         std::ranges::none_of(kTrainerKeys, [key](absl::string_view prefix) {
           return absl::StartsWith(key, prefix);
         });
}

bool HasBuffers(const ModelConfig& model) {
  return model.named_tensors &&
         std::ranges::count(*model.named_tensors, TensorClass::kBuffer,
                            &TensorDecl::tensor_class) > 0;
}

bool RoundsBuffers(const RunConfig& config) {
  return HasBuffers(config.model) &&
         config.sync.fragments.pattern != FragmentPattern::kBuffersApart;
}

std::pair<Codec, Codec> FastCodecs(const RunConfig& config) {
  const PresetRow& row = RowOf(config.sync.preset);
  if (row.preset == Preset::kSparse) return {row.up, row.down};
  const Codec codec = RoundsBuffers(config) ? Codec::kFp16 : Codec::kInt4;
  return {codec, codec};
}

uint32_t DefaultFragments(const RunConfig& config) {
  const PresetRow& row = RowOf(config.sync.preset);
  const auto& named = config.model.named_tensors;
  const bool pipelined = !config.sync.stagger && row.fragments == 1;
  // The older presets refuse a model that has too few tensors.
  const bool fits = named || (row.derives && row.fragments > 1);
  if (!fits && !pipelined) return FragmentsOf(row, config.model.layers);
  const std::vector<TensorDecl> tensors = ModelTensors(config.model);
  // A bias alone is not worth a round.
  const auto matrices =
      std::max(1u, static_cast<uint32_t>(std::ranges::count_if(
                       tensors, [](const TensorDecl& tensor) {
                         return tensor.shape.size() > 1;
                       })));
  if (pipelined) return std::min(kPipelinedFragments, matrices);
  return std::min(
      {FragmentsOf(row, CountLayers(tensors)), matrices, config.sync.interval});
}

}  // namespace diloco
