// config.json of a Hugging Face directory: reading both generations of keys,
// refusing by name what the trainer cannot do.
#include <algorithm>
#include <iterator>
#include <limits>
#include <nlohmann/json.hpp>
#include <optional>

#include "absl/strings/cord.h"
#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "common/base/json_text.h"
#include "common/base/status_macros.h"
#include "common/base/utf8.h"
#include "common/model/hf_directory.h"

namespace diloco {
namespace {

using Json = nlohmann::json;

constexpr uint64_t kMaxConfigJsonBytes = 1 << 20;
constexpr char kBeyondBuiltInPayload[] = "diloco/beyond-built-in";

std::string Dumped(const Json& value) {
  return value.dump(-1, ' ', false, Json::error_handler_t::replace);
}

// Typed access with errors that name file and key; the first one sticks.
class ConfigReader {
 public:
  ConfigReader(const std::string& name, const Json& root)
      : name_(name), root_(root) {}

  absl::Status status = absl::OkStatus();

  void Fail(absl::string_view key, absl::string_view message) {
    if (!status.ok()) return;
    status = absl::InvalidArgumentError(
        absl::StrCat(name_, ": ", key, ": ", message));
  }
  // For what the model may well have, but the native trainer does not.
  void Unsupported(absl::string_view key, absl::string_view message) {
    if (!status.ok()) return;
    Fail(key, absl::StrCat(message,
                           "; `dilococtl config init` gives such a model to "
                           "the trainer transformers (docs/transformers.md)"));
    status.SetPayload(kBeyondBuiltInPayload, absl::Cord());
  }
  // nullptr when the key is missing or null.
  const Json* Find(const char* key) const {
    const auto it = root_.find(key);
    return it == root_.end() || it->is_null() ? nullptr : &*it;
  }
  // Not even null, which may say something else than nothing does.
  bool IsMissing(const char* key) const { return !root_.contains(key); }
  int64_t Integer(const char* key, int64_t otherwise) {
    const Json* value = Find(key);
    if (value == nullptr) return otherwise;
    if (value->is_number_unsigned() && value->get<uint64_t>() < uint64_t{1}
                                                                    << 40) {
      return static_cast<int64_t>(value->get<uint64_t>());
    }
    Fail(key,
         absl::StrCat("got ", Dumped(*value), "; expected a whole number"));
    return otherwise;
  }
  int64_t RequiredInteger(const char* key) {
    if (Find(key) == nullptr) Fail(key, "is missing");
    return Integer(key, 0);
  }
  bool Flag(const char* key, bool otherwise) {
    const Json* value = Find(key);
    if (value == nullptr) return otherwise;
    if (value->is_boolean()) return value->get<bool>();
    Fail(key, "expected true or false");
    return otherwise;
  }
  std::string Text(const char* key, const char* otherwise) {
    const Json* value = Find(key);
    if (value == nullptr) return otherwise;
    if (value->is_string()) return value->get<std::string>();
    Fail(key, "expected a text");
    return otherwise;
  }
  double Real(const char* key, double otherwise) {
    const Json* value = Find(key);
    return value == nullptr ? otherwise : RealOf(key, *value);
  }
  double RealOf(const char* key, const Json& value) {
    if (value.is_number()) return value.get<double>();
    Fail(key, absl::StrCat("got ", Dumped(value), "; expected a number"));
    return 0;
  }
  // One id or a list of them; in old files -1 stands for none.
  std::vector<int32_t> Ids(const char* key) {
    std::vector<int32_t> ids;
    const Json* value = Find(key);
    if (value == nullptr) return ids;
    for (const Json& id : value->is_array() ? *value : Json::array({*value})) {
      if (id.is_number_unsigned() && id.get<uint64_t>() <= kMaxId) {
        ids.push_back(id.get<int32_t>());
      } else if (id != -1) {
        Fail(key,
             absl::StrCat("got ", Dumped(id),
                          "; expected the id of a token, or a list of them"));
      }
    }
    return ids;
  }

 private:
  static constexpr uint64_t kMaxId = std::numeric_limits<int32_t>::max();

  const std::string& name_;
  const Json& root_;
};

// What a model_type stands for. The numbers are those that transformers takes
// for keys that are missing; 0: as many as there are heads, and hidden / heads.
struct Family {
  const char* type = "";
  const char* architecture = "";
  bool qk_norm = false;
  bool attention_bias = false;
  int64_t kv_heads = 0;
  int64_t head_dim = 0;
  int64_t max_positions = 0;
  int64_t window = 0;  // Of sliding attention; 0: none.
};
constexpr Family kFamilies[] = {
    {"llama", "LlamaForCausalLM", false, false, 0, 0, 2048, 0},
    {"mistral", "MistralForCausalLM", false, false, 8, 0, 131072, 4096},
    {"qwen2", "Qwen2ForCausalLM", false, true, 32, 0, 32768, 0},
    {"qwen3", "Qwen3ForCausalLM", true, false, 32, 128, 32768, 0},
};

// The first one for a type that is not supported, which is refused.
const Family& FamilyOf(ConfigReader& in) {
  const std::string type = in.Text("model_type", "");
  std::string names;
  for (const Family& family : kFamilies) {
    if (type == family.type) return family;
    absl::StrAppend(&names, names.empty() ? "" : ", ", family.type);
  }
  in.Unsupported(
      "model_type",
      absl::StrCat("\"", Printable(type),
                   "\" is not supported; the supported types are: ", names));
  return kFamilies[0];
}

// Within the window attention is that of any other model. One that no position
// lies beyond is none.
void ReadWindow(ConfigReader& in, const Family& family, ModelConfig* model) {
  if (family.window == 0) return;
  const int64_t window = in.IsMissing("sliding_window")
                             ? family.window
                             : in.Integer("sliding_window", 0);
  if (window == 0 || window >= model->max_positions) return;
  model->sliding_positions = model->max_positions;
  model->max_positions = window;
}

void RefuseUnsupported(ConfigReader& in, const Family& family) {
  const std::string expected = family.architecture;
  if (const Json* list = in.Find("architectures")) {
    // A wrapper such as FSDP puts its own name in front of the class's.
    const auto is_expected = [&](const Json& name) {
      return name.is_string() &&
             absl::EndsWithIgnoreCase(name.get<std::string>(), expected);
    };
    if (!list->is_array() ||
        !std::all_of(list->begin(), list->end(), is_expected)) {
      in.Unsupported("architectures",
                     absl::StrCat("got ", Dumped(*list), "; expected [\"",
                                  expected, "\"]"));
    }
  }
  // Where it is a key, it means the output projection too.
  if (in.Flag("attention_bias", false) && !family.attention_bias) {
    in.Unsupported("attention_bias",
                   "biases of all four projections are not supported; those of "
                   "queries, keys and values are, in the family qwen2");
  }
  if (in.Flag("mlp_bias", false)) {
    in.Unsupported("mlp_bias", "biases of the MLP are not supported");
  }
  if (const std::string act = in.Text("hidden_act", "silu"); act != "silu") {
    in.Unsupported("hidden_act",
                   absl::StrCat("\"", act, "\" is not supported; silu is"));
  }
  if (in.Flag("use_sliding_window", false)) {
    in.Unsupported("use_sliding_window", "sliding windows are not supported");
  }
  if (const Json* layers = in.Find("layer_types");
      layers && layers->is_array()) {
    for (const Json& layer : *layers) {
      if (layer != "full_attention") {
        in.Unsupported("layer_types",
                       absl::StrCat(Dumped(layer), " is not supported"));
      }
    }
  }
  if (in.Find("quantization_config") != nullptr) {
    in.Fail("quantization_config", "quantised weights are not supported");
  }
}

// One of the keys, in what the other generation has besides.
RopeScaling ReadScaling(ConfigReader& in, const std::string& key,
                        const Json& rope) {
  RopeScaling scaling;
  // The type first: it explains whatever else stands there.
  for (const char* name : {"rope_type", "type"}) {
    const auto type = rope.find(name);
    if (type == rope.end() || *type == "default") continue;
    const auto kind = type->is_string()
                          ? FindRopeScaling(type->get<std::string>())
                          : std::nullopt;
    if (kind.has_value() && *kind != RopeScaling::Kind::kNone) {
      scaling.kind = *kind;
      continue;
    }
    in.Unsupported(
        absl::StrCat(key, ".", name),
        absl::StrCat(
            Dumped(*type),
            " is not supported; \"default\", \"linear\" and \"llama3\" "
            "are"));
  }
  const bool llama3 = scaling.kind == RopeScaling::Kind::kLlama3;
  const auto take = [&](const char* name, bool wanted, double* value) {
    const auto found = rope.find(name);
    const std::string path = absl::StrCat(key, ".", name);
    if (wanted && found != rope.end()) *value = in.RealOf(path.c_str(), *found);
    if (wanted && found == rope.end()) in.Fail(path, "is missing");
    if (!wanted && found != rope.end() && !found->is_null()) {
      in.Unsupported(path, absl::StrCat("is not supported for the type \"",
                                        RopeScalingName(scaling.kind), "\""));
    }
  };
  double original = 0;
  take("factor", scaling.kind != RopeScaling::Kind::kNone, &scaling.factor);
  take("low_freq_factor", llama3, &scaling.low_freq_factor);
  take("high_freq_factor", llama3, &scaling.high_freq_factor);
  take("original_max_position_embeddings", llama3, &original);
  if (original >= 0 && original < 1e9) {
    scaling.original_positions = static_cast<int64_t>(original);
  }
  static constexpr const char* kKnown[] = {
      "rope_type",        "type",
      "factor",           "low_freq_factor",
      "high_freq_factor", "original_max_position_embeddings",
      "rope_theta"};
  for (const auto& [name, value] : rope.items()) {
    if (name == "partial_rotary_factor" && value == 1.0) continue;
    if (std::find(std::begin(kKnown), std::end(kKnown), name) !=
        std::end(kKnown)) {
      continue;
    }
    in.Unsupported(absl::StrCat(key, ".", name), "is not supported");
  }
  return scaling;
}

// `rope_parameters` (transformers 5) or `rope_scaling` (4).
void ReadRope(ConfigReader& in, ModelConfig* model) {
  std::optional<double> theta;
  if (const Json* top = in.Find("rope_theta")) {
    theta = in.RealOf("rope_theta", *top);
  }
  std::optional<RopeScaling> scaling;
  for (const char* key : {"rope_parameters", "rope_scaling"}) {
    const Json* rope = in.Find(key);
    if (rope == nullptr) continue;
    if (!rope->is_object()) {
      in.Fail(key, "expected an object");
      continue;
    }
    const RopeScaling found = ReadScaling(in, key, *rope);
    if (scaling.has_value() && *scaling != found) {
      in.Fail(key, "contradicts rope_parameters");
    }
    scaling = found;
    const auto inner = rope->find("rope_theta");
    if (inner == rope->end()) continue;
    const double value = in.RealOf("rope_theta", *inner);
    if (theta.has_value() && *theta != value) {
      in.Fail("rope_theta",
              absl::StrCat(*theta, " here, but ", value, " in ", key));
    }
    theta = value;
  }
  if (in.Real("partial_rotary_factor", 1.0) != 1.0) {
    in.Unsupported("partial_rotary_factor", "only 1 is supported");
  }
  model->rope_theta = theta.value_or(10000.0);
  model->rope_scaling = scaling.value_or(RopeScaling());
}

absl::StatusOr<Json> ParseObject(const std::string& name,
                                 absl::string_view text) {
  RETURN_IF_ERROR(WithContext(CheckJsonText(text), name));
  Json root = Json::parse(QuoteNonFinite(text), nullptr, false);
  if (root.is_discarded()) {
    return absl::InvalidArgumentError(
        absl::StrCat(name, ": not a JSON object: syntax error ",
                     JsonErrorPlace(MaskNonFinite(text))));
  }
  if (!root.is_object()) {
    return absl::InvalidArgumentError(
        absl::StrCat(name, ": not a JSON object"));
  }
  return root;
}

// What users name in place of a model directory.
const char* DirectoryAdvice(FileSystem* fs, const std::string& dir) {
  if (dir.find("://") != std::string::npos) {
    return "; give a hub model as OWNER/NAME, not as a URL";
  }
  if (!fs->Exists(dir)) return "; for a hub model, write OWNER/NAME@main";
  if (fs->OpenForRead(dir).ok())
    return "; name the directory, not a file in it";
  if (fs->Exists(JoinPath(dir, "adapter_config.json"))) {
    return "; this is a PEFT adapter: merge it into its base model first";
  }
  if (fs->Exists(JoinPath(dir, "snapshots"))) {
    return "; give the hub name, or a directory under snapshots/";
  }
  return "";
}

}  // namespace

absl::StatusOr<ModelConfig> ParseHfConfig(const std::string& name,
                                          absl::string_view text) {
  ASSIGN_OR_RETURN(const Json root, ParseObject(name, text));
  ConfigReader in(name, root);
  const Family& family = FamilyOf(in);
  RefuseUnsupported(in, family);
  ModelConfig model;
  model.layers = in.RequiredInteger("num_hidden_layers");
  model.hidden = in.RequiredInteger("hidden_size");
  model.heads = in.RequiredInteger("num_attention_heads");
  model.kv_heads =
      in.Integer("num_key_value_heads",
                 family.kv_heads > 0 && in.IsMissing("num_key_value_heads")
                     ? family.kv_heads
                     : model.heads);
  const int64_t head_dim = family.head_dim > 0 ? family.head_dim
                           : model.heads > 0   ? model.hidden / model.heads
                                               : 0;
  model.head_dim = in.Integer("head_dim", head_dim);
  model.ffn = in.RequiredInteger("intermediate_size");
  model.vocab = in.RequiredInteger("vocab_size");
  model.tied = in.Flag("tie_word_embeddings", false);
  model.qk_norm = family.qk_norm;
  model.attention_bias = family.attention_bias;
  model.rms_norm_eps = in.Real("rms_norm_eps", 1e-6);
  model.max_positions =
      in.Integer("max_position_embeddings", family.max_positions);
  ReadWindow(in, family, &model);
  model.bos_ids = in.Ids("bos_token_id");
  model.eos_ids = in.Ids("eos_token_id");
  model.pad_ids = in.Ids("pad_token_id");
  ReadRope(in, &model);
  RETURN_IF_ERROR(in.status);
  if (const absl::Status valid = ValidateModel(model); !valid.ok()) {
    return WithContext(valid, name);
  }
  return model;
}

bool IsBeyondBuiltInTrainer(const absl::Status& refusal) {
  return refusal.GetPayload(kBeyondBuiltInPayload).has_value();
}

absl::StatusOr<ModelConfig> ReadHfConfig(FileSystem* fs,
                                         const std::string& dir) {
  const std::string path = JoinPath(dir, "config.json");
  absl::StatusOr<std::string> text = ReadFile(fs, path, kMaxConfigJsonBytes);
  if (!text.ok()) {
    return absl::Status(
        text.status().code(),
        absl::StrCat("Hugging Face directory ", dir, ": ",
                     text.status().message(), DirectoryAdvice(fs, dir)));
  }
  return ParseHfConfig(path, *text);
}

absl::StatusOr<std::vector<int32_t>> ReadHfEndIds(FileSystem* fs,
                                                  const std::string& dir) {
  std::vector<int32_t> ends;
  for (const char* name : {"config.json", kHfGenerationConfig}) {
    const std::string path = JoinPath(dir, name);
    if (!fs->Exists(path)) continue;
    ASSIGN_OR_RETURN(const std::string text,
                     ReadFile(fs, path, kMaxConfigJsonBytes));
    ASSIGN_OR_RETURN(const Json root, ParseObject(path, text));
    ConfigReader in(path, root);
    const std::vector<int32_t> ids = in.Ids("eos_token_id");
    RETURN_IF_ERROR(in.status);
    ends.insert(ends.end(), ids.begin(), ids.end());
  }
  return ends;
}

}  // namespace diloco
