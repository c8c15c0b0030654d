// Writing a Hugging Face directory that transformers (4 and 5) opens.
#include <algorithm>
#include <map>
#include <nlohmann/json.hpp>

#include "absl/strings/ascii.h"
#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_format.h"
#include "common/base/ids.h"
#include "common/base/json_text.h"
#include "common/base/logging.h"
#include "common/base/status_macros.h"
#include "common/io/path.h"
#include "common/io/remove_tree.h"
#include "common/model/added_tokens.h"
#include "common/model/byte_tokenizer.h"
#include "common/model/checkpoint_layout.h"
#include "common/model/hf_directory.h"
#include "common/model/hf_tokenizer.h"
#include "common/model/ordered_json.h"
#include "common/model/safetensors.h"
#include "common/model/sentencepiece_model.h"
#include "common/model/tokenizer_files.h"
#include "common/model/transformers_model.h"

namespace diloco {
namespace {

using OrderedJson = nlohmann::ordered_json;

std::string Dump(const OrderedJson& json) {
  return json.dump(2, ' ', false, OrderedJson::error_handler_t::replace) + "\n";
}

// The model's own ids, else the tokenizer's, of which -1 is "there is none".
OrderedJson TokenIds(const std::vector<int32_t>& own, int32_t tokenizers) {
  if (own.size() > 1) return own;
  const int32_t id = own.empty() ? tokenizers : own[0];
  return id < 0 ? OrderedJson(nullptr) : OrderedJson(id);
}

// What both generations of keys hold.
OrderedJson RopeJson(const ModelConfig& config) {
  const RopeScaling& scaling = config.rope_scaling;
  OrderedJson json;
  if (scaling.kind == RopeScaling::Kind::kNone) {
    json["rope_type"] = "default";
    return json;
  }
  json["rope_type"] = RopeScalingName(scaling.kind);
  json["factor"] = scaling.factor;
  if (scaling.kind == RopeScaling::Kind::kLlama3) {
    json["low_freq_factor"] = scaling.low_freq_factor;
    json["high_freq_factor"] = scaling.high_freq_factor;
    json["original_max_position_embeddings"] = scaling.original_positions;
  }
  return json;
}

// Whether attention reaches all of them or slides.
int64_t PositionsOf(const ModelConfig& config) {
  return std::max(config.max_positions, config.sliding_positions);
}

struct FamilyNames {
  const char* type;
  const char* architecture;
};
FamilyNames FamilyOf(const ModelConfig& config) {
  if (config.qk_norm) return {"qwen3", "Qwen3ForCausalLM"};
  if (config.attention_bias) return {"qwen2", "Qwen2ForCausalLM"};
  if (config.sliding_positions > 0) return {"mistral", "MistralForCausalLM"};
  return {"llama", "LlamaForCausalLM"};
}

// As torch calls it.
const char* TorchName(WeightType type) {
  switch (type) {
    case WeightType::kFp32:
      return "float32";
    case WeightType::kBf16:
      return "bfloat16";
    case WeightType::kFp16:
      return "float16";
  }
  return "float32";
}

OrderedJson ConfigJson(const ModelConfig& config, const SpecialTokenIds& ids,
                       WeightType type) {
  const FamilyNames family = FamilyOf(config);
  // transformers 5 reads rope_parameters, everything older the others.
  OrderedJson rope = RopeJson(config);
  const OrderedJson scaling =
      config.rope_scaling.kind == RopeScaling::Kind::kNone
          ? OrderedJson(nullptr)
          : rope;
  rope["rope_theta"] = config.rope_theta;
  OrderedJson json = {{"architectures", {family.architecture}},
                      {"model_type", family.type},
                      {"hidden_size", config.hidden},
                      {"intermediate_size", config.ffn},
                      {"num_hidden_layers", config.layers},
                      {"num_attention_heads", config.heads},
                      {"num_key_value_heads", config.kv_heads},
                      {"head_dim", config.head_dim},
                      {"hidden_act", "silu"},
                      {"max_position_embeddings", PositionsOf(config)},
                      {"rms_norm_eps", config.rms_norm_eps},
                      {"vocab_size", config.vocab},
                      {"tie_word_embeddings", config.tied},
                      {"attention_dropout", 0.0},
                      {"initializer_range", 0.02},
                      {"use_cache", true},
                      {"rope_theta", config.rope_theta},
                      {"rope_scaling", scaling},
                      {"rope_parameters", rope},
                      {"torch_dtype", TorchName(type)},
                      {"dtype", TorchName(type)},
                      {"bos_token_id", TokenIds(config.bos_ids, ids.bos)},
                      {"eos_token_id", TokenIds(config.eos_ids, ids.eos)},
                      {"pad_token_id", TokenIds(config.pad_ids, ids.pad)}};
  // Of Qwen2 the biases are no key.
  if (!config.attention_bias) json["attention_bias"] = false;
  if (config.qk_norm || config.attention_bias) {
    json["use_sliding_window"] = false;
    json["sliding_window"] = nullptr;
  } else if (config.sliding_positions > 0) {
    json["sliding_window"] = config.max_positions;
  } else {
    json["mlp_bias"] = false;
  }
  return json;
}

OrderedJson GenerationJson(const ModelConfig& config,
                           const SpecialTokenIds& ids) {
  return {{"bos_token_id", TokenIds(config.bos_ids, ids.bos)},
          {"eos_token_id", TokenIds(config.eos_ids, ids.eos)},
          {"pad_token_id", TokenIds(config.pad_ids, ids.pad)},
          {"do_sample", true},
          {"temperature", 0.8},
          {"top_p", 0.95}};
}

absl::Status WriteText(FileSystem* fs, const std::string& dir,
                       const std::string& name, absl::string_view text) {
  return WriteFileAtomic(fs, JoinPath(dir, name), text);
}

// A kind of tokenizer that is not supported still has its added tokens read.
absl::StatusOr<HfTokenizer> VocabularyOfJson(const std::string& text) {
  absl::StatusOr<HfTokenizer> whole = ParseHfTokenizer("tokenizer.json", text);
  if (whole.ok()) return whole;
  HfTokenizer part;
  ASSIGN_OR_RETURN(part.added, ParseAddedTokens("tokenizer.json", text));
  return part;
}

// Of a tokenizer.json that is among the files, and its tokenizer_config.json
// when there is none. A file that tells nothing is copied all the same.
absl::StatusOr<SpecialTokenIds> DescribeJson(
    FileSystem* fs, const std::string& dir, const HfExport& contents,
    const std::map<std::string, std::string>& files) {
  absl::StatusOr<HfTokenizer> tokenizer =
      VocabularyOfJson(files.at("tokenizer.json"));
  const TokenizerCompanions companions = CompanionsAmong(files);
  const absl::StatusOr<SpecialTokenIds> ids =
      !tokenizer.ok() ? tokenizer.status()
      : tokenizer->tokens.empty()
          ? FindSpecialTokens(tokenizer->added, companions.config,
                              companions.special_tokens_map)
          : ApplyCompanions(companions, &*tokenizer);
  if (!ids.ok()) {
    DILOCO_LOG(WARNING) << "export without ids of special tokens: "
                        << ids.status().message();
    return SpecialTokenIds{};
  }
  if (files.count("tokenizer_config.json") == 0) {
    const auto name_of = [&](int32_t id) {
      const auto it =
          std::ranges::find(tokenizer->added, id, &HfTokenizer::AddedToken::id);
      return it == tokenizer->added.end() ? std::string() : it->text;
    };
    RETURN_IF_ERROR(
        WriteText(fs, dir, "tokenizer_config.json",
                  TokenizerConfigJson({.bos = name_of(ids->bos),
                                       .eos = name_of(ids->eos),
                                       .pad = name_of(ids->pad),
                                       .unk = ""},
                                      PositionsOf(contents.config))));
  }
  return ids;
}

// Tokenizer files and what is derived from them.
absl::StatusOr<SpecialTokenIds> WriteTokenizer(FileSystem* fs,
                                               const std::string& dir,
                                               const HfExport& contents) {
  std::map<std::string, std::string> files;
  for (const std::string& path : contents.tokenizer_files) {
    ASSIGN_OR_RETURN(std::string bytes, ReadTokenizerFile(fs, path));
    const std::string name = StandardTokenizerName(path, bytes);
    RETURN_IF_ERROR(fs->CreateDirs(DirName(JoinPath(dir, name))));
    RETURN_IF_ERROR(WriteText(fs, dir, name, bytes));
    if (!files.emplace(name, std::move(bytes)).second) {
      return absl::InvalidArgumentError(
          absl::StrCat("two tokenizer files would be called ", name));
    }
  }
  const bool has_no_tokenizer =
      std::ranges::all_of(files, [](const auto& file) {
        return file.first == kHfGenerationConfig ||
               file.first == "config.json" || file.first.ends_with(".py") ||
               file.first == kCheckpointLayoutFile ||
               file.first.ends_with(".safetensors");
      });
  if (has_no_tokenizer && contents.config.vocab == kByteVocab &&
      !contents.config.HasOwnLoop()) {
    const std::string& json = files["tokenizer.json"] = ByteTokenizerJson();
    RETURN_IF_ERROR(WriteText(fs, dir, "tokenizer.json", json));
  }
  const auto model = files.find("tokenizer.model");
  const auto pieces =
      model == files.end()
          ? absl::StatusOr<SentencePieceModel>(absl::NotFoundError("none"))
          : ParseSentencePieceModel("tokenizer.model", model->second);
  if (pieces.ok() && !contents.config.HasOwnLoop() &&
      static_cast<int64_t>(pieces->pieces.size()) > contents.config.vocab) {
    return absl::InvalidArgumentError(absl::StrCat(
        "tokenizer.model has ", pieces->pieces.size(),
        " pieces, the model's vocabulary only ", contents.config.vocab));
  }
  if (files.count("tokenizer.json") > 0) {
    return DescribeJson(fs, dir, contents, files);
  }
  if (!pieces.ok()) {
    if (model != files.end()) {
      DILOCO_LOG(WARNING) << "tokenizer is copied as it is: "
                          << pieces.status().message();
    }
    return SpecialTokenIds{};
  }
  SpecialTokenIds ids = {
      .bos = pieces->bos_id, .eos = pieces->eos_id, .pad = pieces->pad_id};
  auto after_tokens = PrefixAfterTokens::kUnstated;
  if (const auto companions = CompanionsAmong(files); !companions.empty()) {
    after_tokens = companions.IsLegacy() ? PrefixAfterTokens::kYes
                                         : PrefixAfterTokens::kNo;
    HfTokenizer vocabulary = VocabularyOf(*pieces);
    const auto named = ApplyCompanions(companions, &vocabulary);
    if (named.ok() && named->eos >= 0) ids = *named;
  }
  absl::StatusOr<std::string> json = TokenizerJson(*pieces, after_tokens);
  if (!json.ok()) {
    DILOCO_LOG(WARNING) << "export without tokenizer.json: "
                        << json.status().message();
    return ids;
  }
  RETURN_IF_ERROR(WriteText(fs, dir, "tokenizer.json", *json));
  if (files.count("tokenizer_config.json") == 0) {
    RETURN_IF_ERROR(
        WriteText(fs, dir, "tokenizer_config.json",
                  TokenizerConfigJson(SpecialNamesOf(*pieces),
                                      PositionsOf(contents.config))));
  }
  return ids;
}

// For a qwen2 model, transformers 5 ignores tokenizer_class and splits text by
// Qwen's rules, unless the tokenizer has an auto_map. It imports the module
// named there only under trust_remote_code.
absl::Status KeepTokenizerClass(FileSystem* fs, const std::string& dir) {
  constexpr char kQwenPattern[] = R"(\\p{L}+|\\p{N}| ?)";
  constexpr char kModule[] =
      "\"\"\"Makes AutoTokenizer use tokenizer.json as it is.\"\"\"\n"
      "from transformers import PreTrainedTokenizerFast\n\n\n"
      "class PlainTokenizerFast(PreTrainedTokenizerFast):\n"
      "    pass\n";
  const std::string tokenizer_path = JoinPath(dir, "tokenizer.json");
  const std::string config_path = JoinPath(dir, "tokenizer_config.json");
  if (!fs->Exists(tokenizer_path) || !fs->Exists(config_path)) {
    return absl::OkStatus();
  }
  ASSIGN_OR_RETURN(const std::string tokenizer, ReadFile(fs, tokenizer_path));
  ASSIGN_OR_RETURN(const std::string text, ReadFile(fs, config_path));
  if (absl::StrContains(tokenizer, kQwenPattern) ||
      absl::StrContains(text, "\"Qwen2Tokenizer") ||
      !CheckJsonText(text).ok()) {
    return absl::OkStatus();
  }
  OrderedJson config = ParseOrderedJson(text);
  if (!config.is_object()) return absl::OkStatus();
  config.emplace("tokenizer_class", "PreTrainedTokenizerFast");
  const char* const plain = "tokenization_plain.PlainTokenizerFast";
  config["auto_map"] = {{"AutoTokenizer", OrderedJson::array({plain, plain})}};
  RETURN_IF_ERROR(WriteText(fs, dir, "tokenization_plain.py", kModule));
  return WriteFileAtomic(fs, config_path, Dump(config));
}

bool IsQwen2Export(FileSystem* fs, const std::string& dir) {
  const auto config = nlohmann::json::parse(
      ReadFile(fs, JoinPath(dir, "config.json")).value_or(""), nullptr, false);
  return config.contains("model_type") && config["model_type"] == "qwen2";
}

// Tensors that the run does not train, but that the model's library would save.
struct FrozenTensor {
  std::string name;
  std::vector<int64_t> shape;
  std::vector<float> values;
  std::string dtype = {};  // These two are as in SafetensorsTensor.
  std::string bytes = {};
};

// The attachments PREFIX0.safetensors, PREFIX1.safetensors and so on hold them.
// A large tensor continues in the next file, with its further rows.
absl::Status TakeFrozen(FileSystem* fs, const std::string& dir,
                        const char* prefix,
                        std::vector<FrozenTensor>& tensors) {
  std::map<std::string, size_t> places;
  for (size_t i = 0; i < tensors.size(); ++i) places[tensors[i].name] = i;
  for (int number = 0;; ++number) {
    const std::string path =
        JoinPath(dir, absl::StrCat(prefix, number, ".safetensors"));
    if (!fs->Exists(path)) return absl::OkStatus();
    ASSIGN_OR_RETURN(const auto file, SafetensorsReader::Open(fs, path));
    for (const SafetensorsEntry& entry : file.tensors()) {
      const auto [place, is_new] = places.emplace(entry.name, tensors.size());
      auto tensor = tensors.begin() + static_cast<ptrdiff_t>(place->second);
      if (is_new) {
        tensor = tensors.insert(
            tensor, {entry.name, {entry.shape.begin(), entry.shape.end()}, {}});
      } else if (entry.shape.empty() || tensor->shape.empty()) {
        return absl::InvalidArgumentError(
            absl::StrCat(path, " repeats the scalar ", entry.name));
      } else {
        tensor->shape[0] += static_cast<int64_t>(entry.shape[0]);
      }
      if (entry.dtype != "F32" && entry.dtype != "BF16" &&
          entry.dtype != "F16") {
        std::string bytes(entry.end - entry.begin, '\0');
        RETURN_IF_ERROR(file.ReadBytes(entry, absl::MakeSpan(bytes)));
        tensor->dtype = entry.dtype;
        tensor->bytes += bytes;
        continue;
      }
      tensor->values.resize(tensor->values.size() + entry.elements);
      RETURN_IF_ERROR(file.ReadFloats(
          entry, absl::MakeSpan(tensor->values).last(entry.elements)));
    }
    RETURN_IF_ERROR(fs->Remove(path));
  }
}

// A library's model loads its integer tables from among the weights.
absl::Status AddIntegers(FileSystem* fs, const std::string& dir,
                         std::vector<FrozenTensor>& tensors) {
  const std::string path = JoinPath(dir, "constants.safetensors");
  if (!fs->Exists(path) || !fs->Exists(JoinPath(dir, "config.json")))
    return absl::OkStatus();
  ASSIGN_OR_RETURN(const auto file, SafetensorsReader::Open(fs, path));
  for (const SafetensorsEntry& entry : file.tensors()) {
    std::string bytes(entry.end - entry.begin, '\0');
    RETURN_IF_ERROR(file.ReadBytes(entry, absl::MakeSpan(bytes)));
    tensors.push_back({entry.name,
                       {entry.shape.begin(), entry.shape.end()},
                       {},
                       entry.dtype,
                       std::move(bytes)});
  }
  return absl::OkStatus();
}

std::vector<SafetensorsTensor> AllTensors(
    const HfExport& contents, const std::vector<FrozenTensor>& frozen) {
  std::vector<SafetensorsTensor> tensors;
  for (const TensorSpec& tensor : contents.layout->tensors) {
    tensors.push_back(
        {.name = tensor.decl.name,
         .shape = tensor.decl.shape,
         .values = contents.theta.subspan(tensor.offset, tensor.elements)});
  }
  for (const FrozenTensor& tensor : frozen) {
    tensors.push_back(
        {tensor.name, tensor.shape, tensor.values, tensor.dtype, tensor.bytes});
  }
  return tensors;
}

// By name, as many to a file as fit.
std::vector<std::vector<ExportTensor>> ToShards(
    const HfExport& contents, std::vector<ExportTensor> tensors) {
  std::sort(tensors.begin(), tensors.end(),
            [](const ExportTensor& a, const ExportTensor& b) {
              return a.tensor.name < b.tensor.name;
            });
  std::vector<std::vector<ExportTensor>> shards;
  uint64_t filled = 0;
  for (ExportTensor& tensor : tensors) {
    const uint64_t bytes = tensor.Bytes(contents.type);
    if (shards.empty() || filled + bytes > contents.shard_bytes) {
      shards.emplace_back();
      filled = 0;
    }
    filled += bytes;
    shards.back().push_back(std::move(tensor));
  }
  return shards;
}

absl::Status WriteWeights(FileSystem* fs, const std::string& dir,
                          const HfExport& contents,
                          const std::vector<SafetensorsTensor>& all) {
  const std::string record_path = JoinPath(dir, kCheckpointLayoutFile);
  std::string record;
  if (fs->Exists(record_path)) {
    ASSIGN_OR_RETURN(record, ReadFile(fs, record_path));
    // Only diloco.load_export reads the record from an export.
    if (!contents.config.named_tensors)
      RETURN_IF_ERROR(fs->Remove(record_path));
  }
  ASSIGN_OR_RETURN(std::vector<ExportTensor> planned,
                   PlanExportTensors(record, all, contents.type));
  const auto shards = ToShards(contents, std::move(planned));
  if (shards.size() == 1) {
    return WriteExportTensors(fs, JoinPath(dir, "model.safetensors"), shards[0],
                              contents.type, contents.cancel, contents.mapped);
  }
  // The names come sorted, and an OrderedJson would search them for each.
  nlohmann::json map;
  uint64_t total = 0;
  for (size_t i = 0; i < shards.size(); ++i) {
    const std::string name =
        absl::StrFormat("model-%05d-of-%05d.safetensors", i + 1, shards.size());
    for (const ExportTensor& each : shards[i]) {
      map[each.tensor.name] = name;
      total += each.Bytes(contents.type);
    }
    RETURN_IF_ERROR(WriteExportTensors(fs, JoinPath(dir, name), shards[i],
                                       contents.type, contents.cancel,
                                       contents.mapped));
  }
  OrderedJson index;
  index["metadata"]["total_size"] = total;
  index["weight_map"] = OrderedJson(map);
  return WriteText(fs, dir, "model.safetensors.index.json", Dump(index));
}

// PEFT wants an adapter in one file, and without the adapter's name in its
// keys. The attachment adapter_names.json maps the run's names to PEFT's. A
// tied tensor has a list of them.
absl::Status WriteAdapter(FileSystem* fs, const std::string& dir,
                          const HfExport& contents,
                          const std::vector<SafetensorsTensor>& all) {
  const std::string path = JoinPath(dir, "adapter_names.json");
  if (!fs->Exists(path)) return absl::OkStatus();
  ASSIGN_OR_RETURN(const std::string text, ReadFile(fs, path));
  RETURN_IF_ERROR(WithContext(CheckJsonText(text), "adapter_names.json"));
  const auto names = nlohmann::json::parse(text, nullptr, false);
  std::vector<SafetensorsTensor> tensors;
  for (const SafetensorsTensor& tensor : all) {
    const auto keys = names.find(tensor.name);
    if (keys == names.end()) continue;
    // A single string iterates as a list of one.
    for (const nlohmann::json& key : *keys) {
      if (!key.is_string()) continue;
      tensors.push_back(tensor);
      tensors.back().name = key.get<std::string>();
    }
  }
  RETURN_IF_ERROR(fs->Remove(path));
  return WriteSafetensors(fs, JoinPath(dir, "adapter_model.safetensors"),
                          std::move(tensors), contents.type, contents.cancel);
}

// Returns the model's configuration, after correcting the files in `dir`.
absl::StatusOr<ModelConfig> CorrectFiles(FileSystem* fs, const std::string& dir,
                                         const HfExport& contents) {
  ModelConfig config = contents.config;
  if (config.HasOwnLoop()) return config;
  std::map<std::string, std::string> before;
  ASSIGN_OR_RETURN(const std::vector<std::string> names, fs->List(dir));
  for (const std::string& name : names) {
    if (!name.ends_with(".json")) continue;
    ASSIGN_OR_RETURN(before[name], ReadFile(fs, JoinPath(dir, name)));
  }
  std::map<std::string, std::string> files = before;
  DescribeAsTrained(contents.trained, config, files);
  for (const auto& [name, text] : files) {
    if (text != before[name]) RETURN_IF_ERROR(WriteText(fs, dir, name, text));
  }
  return config;
}

// Moves the content of trainer.json, if that is among the files, into the
// model's configuration.
absl::StatusOr<HfExport> WithTrainerJson(FileSystem* fs, HfExport contents) {
  std::vector<std::string>& files = contents.tokenizer_files;
  const auto found =
      std::ranges::find(files, kTrainerAttachment, HfTokenizerName);
  if (found == files.end()) return contents;
  ASSIGN_OR_RETURN(const std::string text, ReadFile(fs, *found));
  RETURN_IF_ERROR(ApplyTrainerJson(text, contents.config));
  files.erase(found);
  return contents;
}

// Makes the attached config.json of the trainer `transformers` say what
// ConfigJson says of a built-in model's context, tokens and type.
absl::Status CorrectAttachedConfig(FileSystem* fs, const std::string& dir,
                                   const ModelConfig& config,
                                   const TransformersModel& model,
                                   const SpecialTokenIds& ids,
                                   WeightType type) {
  ASSIGN_OR_RETURN(const std::string text,
                   ReadFile(fs, JoinPath(dir, "config.json")));
  RETURN_IF_ERROR(WithContext(CheckJsonText(text), "config.json"));
  OrderedJson json = ParseOrderedJson(text);
  if (!json.is_object())
    return absl::InvalidArgumentError("config.json is no JSON object");
  json["dtype"] = TorchName(type);
  for (OrderedJson& part : json) {
    if (part.contains("dtype")) part["dtype"] = TorchName(type);
  }
  // A model with other parts, such as a vision tower, nests its language model.
  const bool is_nested = json.value("text_config", OrderedJson()).is_object();
  OrderedJson& language = is_nested ? json["text_config"] : json;
  // A reader that lacks rope_parameters would silently use its default RoPE.
  if (const OrderedJson rope = language.value("rope_parameters", OrderedJson());
      rope.contains("rope_theta")) {
    language["rope_theta"] = rope["rope_theta"];
    if (rope.value("rope_type", OrderedJson("default")) != "default")
      language["rope_scaling"] = rope;
  }
  // Some architectures compute with the padding token, so that stays.
  for (const auto& [key, value] :
       {std::pair("bos_token_id", TokenIds(config.bos_ids, ids.bos)),
        std::pair("eos_token_id", TokenIds(config.eos_ids, ids.eos))}) {
    if (!value.is_null()) language[key] = value;
  }
  if (model.is_new && !model.context_key.empty())
    language[model.context_key] = config.max_positions;
  RETURN_IF_ERROR(WriteText(fs, dir, "config.json", Dump(json)));
  if (!model.is_new) return absl::OkStatus();
  return WriteText(fs, dir, kHfGenerationConfig,
                   Dump(GenerationJson(config, ids)));
}

absl::Status WriteContents(FileSystem* fs, const std::string& dir,
                           const HfExport& given) {
  ASSIGN_OR_RETURN(const HfExport contents, WithTrainerJson(fs, given));
  ASSIGN_OR_RETURN(const SpecialTokenIds ids,
                   WriteTokenizer(fs, dir, contents));
  ASSIGN_OR_RETURN(const ModelConfig config, CorrectFiles(fs, dir, contents));
  if (config.transformers.has_value()) {
    RETURN_IF_ERROR(CorrectAttachedConfig(fs, dir, config, *config.transformers,
                                          ids, contents.type));
  }
  if (config.attention_bias ||
      (config.transformers && IsQwen2Export(fs, dir))) {
    RETURN_IF_ERROR(KeepTokenizerClass(fs, dir));
  }
  if (!contents.config.named_tensors) {
    RETURN_IF_ERROR(WriteText(fs, dir, "config.json",
                              Dump(ConfigJson(config, ids, contents.type))));
    if (!fs->Exists(JoinPath(dir, kHfGenerationConfig))) {
      RETURN_IF_ERROR(WriteText(fs, dir, kHfGenerationConfig,
                                Dump(GenerationJson(config, ids))));
    }
  }
  if (!contents.model_card.empty()) {
    RETURN_IF_ERROR(WriteText(fs, dir, "README.md", contents.model_card));
  }
  std::vector<FrozenTensor> frozen;
  RETURN_IF_ERROR(TakeFrozen(fs, dir, "frozen-", frozen));
  RETURN_IF_ERROR(TakeFrozen(fs, dir, "untrained-", frozen));
  RETURN_IF_ERROR(AddIntegers(fs, dir, frozen));
  const std::vector<SafetensorsTensor> all = AllTensors(contents, frozen);
  RETURN_IF_ERROR(WriteWeights(fs, dir, contents, all));
  RETURN_IF_ERROR(WriteAdapter(fs, dir, contents, all));
  return fs->SyncDir(dir);
}

// The directory that becomes `dir` when it is complete. An existing `dir` may
// be a mount point or the working directory, so it is filled from inside.
absl::StatusOr<std::string> MakeBeside(FileSystem* fs, const std::string& dir) {
  if (!IsVacant(fs, dir)) {
    return absl::AlreadyExistsError(
        absl::StrCat(dir,
                     " exists; an export never replaces anything: name another "
                     "directory or remove it"));
  }
  RemoveLeftBeside(fs, dir);
  std::string temporary =
      NewNameBeside(fs, fs->Exists(dir) ? JoinPath(dir, "export") : dir);
  RETURN_IF_ERROR(fs->CreateDirs(temporary));
  return temporary;
}

// config.json moves last: without it, nothing takes `dir` for a model.
absl::Status MoveFiles(FileSystem* fs, const std::string& from,
                       const std::string& dir) {
  const auto move = [&](const std::string& name) {
    return fs->Rename(JoinPath(from, name), JoinPath(dir, name));
  };
  ASSIGN_OR_RETURN(const std::vector<std::string> names, fs->List(from));
  for (const std::string& name : names) {
    if (name != "config.json") RETURN_IF_ERROR(move(name));
  }
  RETURN_IF_ERROR(fs->SyncDir(dir));
  if (fs->Exists(JoinPath(from, "config.json"))) {
    RETURN_IF_ERROR(move("config.json"));
  }
  RETURN_IF_ERROR(fs->Remove(from));
  return fs->SyncDir(dir);
}

}  // namespace

bool IsPlainFileName(absl::string_view name) {
  return !name.empty() && name[0] != '.' &&
         std::all_of(name.begin(), name.end(), [](char c) {
           return absl::ascii_isalnum(c) || c == '.' || c == '_' || c == '-';
         });
}

std::string HfTokenizerName(const std::string& path) {
  std::string name = FlatFileName(path);
  const std::string prefix = absl::StrCat(kChatTemplateDir, ".");
  if (name.starts_with(prefix) && name.ends_with(".jinja")) {
    return JoinPath(kChatTemplateDir, name.substr(prefix.size()));
  }
  return absl::EndsWith(name, ".model") ? "tokenizer.model" : name;
}

std::string HfConfigJson(const ModelConfig& config) {
  return Dump(ConfigJson(config, SpecialTokenIds{}, WeightType::kFp32));
}

absl::Status WriteHfDirectory(FileSystem* fs, const std::string& path,
                              const HfExport& contents) {
  const std::string dir = WithoutSlash(path);
  if (static_cast<int64_t>(contents.theta.size()) !=
      contents.layout->elements) {
    return absl::InvalidArgumentError(
        absl::StrCat("the model has ", contents.theta.size(),
                     " values, the layout ", contents.layout->elements));
  }
  ASSIGN_OR_RETURN(const std::string temporary, MakeBeside(fs, dir));
  absl::Status written = WriteContents(fs, temporary, contents);
  if (written.ok()) {
    written = DirName(temporary) == dir ? MoveFiles(fs, temporary, dir)
                                        : fs->Rename(temporary, dir);
  }
  if (!written.ok()) {
    RemoveTree(fs, temporary);
    return written;
  }
  return fs->SyncDir(DirName(dir));
}

absl::Status TryHfDirectory(FileSystem* fs, const std::string& path,
                            const HfExport& contents) {
  ASSIGN_OR_RETURN(const std::string temporary,
                   MakeBeside(fs, WithoutSlash(path)));
  const absl::Status written = WriteTokenizer(fs, temporary, contents).status();
  RemoveTree(fs, temporary);
  return written;
}

}  // namespace diloco
