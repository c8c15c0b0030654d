#include "coordinator/cli/init_model.h"

#include "absl/strings/str_format.h"
#include "absl/strings/strip.h"
#include "common/base/status_macros.h"
#include "common/hub/hub.h"
#include "common/model/byte_tokenizer.h"
#include "common/model/hf_directory.h"
#include "common/model/shapes.h"
#include "common/model/tensor_file.h"
#include "coordinator/config/config_fields.h"

namespace diloco {
namespace {

// Returns the keys that differ from their defaults.
std::string ShapeSection(const ModelConfig& model) {
  RunConfig config, unset;
  config.model = model;
  FieldTable table, defaults;
  AddModelFields(table, &config, ".");
  AddModelFields(defaults, &unset, ".");
  const auto differs = [&](const Field& field) {
    return field.value.print() != defaults.Find(field.path)->value.print();
  };
  return std::string(absl::StripSuffix(table.Print(differs), "\n"));
}

absl::Status CheckPythonFlags(const Invocation& flags) {
  for (const char* flag : {"text", "eval-text", "seq-len"}) {
    if (flags.Has(flag))
      return absl::InvalidArgumentError(
          absl::StrCat("--", flag, " does not apply to ", flags.Get("model"),
                       ", whose Python loop reads its own data; omit it, or "
                       "name a model's directory"));
  }
  if (!flags.Has("from-scratch")) return absl::OkStatus();
  return absl::InvalidArgumentError(
      "a Python loop chooses its own weights and rate; omit --from-scratch, or "
      "name a model's directory");
}

absl::Status ReadHfModel(FileSystem* fs, const std::string& name,
                         bool from_scratch, InitModel& model) {
  const bool lone = name.ends_with(".json") && !fs->List(name).ok();
  from_scratch |= lone;
  std::string dir = lone ? DirName(name) : name;
  if (const auto hub = HubNameUnlessLocal(fs, name); hub && !lone) {
    model.on_hub = !from_scratch;
    ASSIGN_OR_RETURN(
        dir, FetchHubSnapshot(
                 fs, *hub,
                 from_scratch ? HubNeed::kTokenizer : HubNeed::kWeightsLater));
  } else if (lone ? !fs->Exists(name) : !fs->List(dir).ok()) {
    return absl::InvalidArgumentError(
        "--model " + name +
        ": expected a hub name, a model's directory, a config.json, a "
        ".safetensors file, "
        "tiny or small");
  }
  std::string json;
  if (lone) {
    ASSIGN_OR_RETURN(json, ReadFile(fs, name, 1 << 20));
  }
  ASSIGN_OR_RETURN(ModelConfig config,
                   lone ? ParseHfConfig(name, json) : ReadHfConfig(fs, dir));
  model.positions = config.max_positions;
  const bool own_tokenizer = model.tokenizer_name.empty();
  if (own_tokenizer &&
      (config.vocab != kByteVocab || !HfTokenizerFiles(fs, dir).empty())) {
    auto own = OpenTokenizer(fs, dir);
    RETURN_IF_ERROR(WithContext(own.status(), "the model needs a --tokenizer"));
    model.tokenizer = *std::move(own);
    if (from_scratch) model.tokenizer_name = lone ? dir : name;
  }
  if (!own_tokenizer || config.vocab < model.tokenizer->size())
    config.vocab = model.tokenizer->size();
  // The shape's context and its scaling come from later stages of its training.
  config.max_positions = 0;
  config.rope_scaling = {};
  if (from_scratch) model.shape = ShapeSection(config);
  return absl::OkStatus();
}

}  // namespace

absl::StatusOr<InitModel> ReadInitModel(FileSystem* fs,
                                        const Invocation& flags) {
  const std::string name = flags.Has("model") ? flags.Get("model") : "tiny";
  InitModel model;
  model.tokenizer_name = flags.Get("tokenizer");
  model.python = IsTensorFile(fs, name);
  if (model.python) {
    RETURN_IF_ERROR(CheckPythonFlags(flags));
    return model;
  }
  ASSIGN_OR_RETURN(const std::string tokenizer,
                   LocateTokenizer(fs, model.tokenizer_name));
  ASSIGN_OR_RETURN(
      model.tokenizer,
      OpenTokenizer(fs, flags.Has("tokenizer") ? tokenizer : kBytesTokenizer));
  if (const ModelShape* const shape = FindShape(name)) {
    model.shape = absl::StrFormat(
        "model: {layers: %d, hidden: %d, heads: %d, ffn: %d, vocab: %d, tied: "
        "true}",
        shape->layers, shape->hidden, shape->heads, shape->ffn,
        model.tokenizer->size());
  } else {
    RETURN_IF_ERROR(ReadHfModel(fs, name, flags.Has("from-scratch"), model));
  }
  return model;
}

}  // namespace diloco
