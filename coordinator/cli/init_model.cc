#include "coordinator/cli/init_model.h"

#include "absl/strings/str_format.h"
#include "absl/strings/strip.h"
#include "common/base/status_macros.h"
#include "common/hub/hub.h"
#include "common/model/byte_tokenizer.h"
#include "common/model/hf_directory.h"
#include "common/model/shapes.h"
#include "common/model/tensor_file.h"
#include "common/model/transformers_model.h"
#include "coordinator/cli/initial_file.h"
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
  for (const char* flag : {"text", "eval-text", "seq-len", "trainer"}) {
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

// Describes where the files of a Hugging Face model are.
struct HfSource {
  std::string name;  // The value of --model.
  std::string dir;
  bool lone = false;  // `name` is a config.json.
  bool from_scratch = false;
  bool on_hub = false;
};

absl::StatusOr<HfSource> FindHfSource(FileSystem* fs, const Invocation& flags) {
  const std::string name = flags.Get("model");
  const bool lone = name.ends_with(".json") && !fs->List(name).ok();
  HfSource source = {name, lone ? DirName(name) : name, lone,
                     lone || flags.Has("from-scratch")};
  if (const auto hub = HubNameUnlessLocal(fs, name); hub && !lone) {
    source.on_hub = true;
    ASSIGN_OR_RETURN(
        source.dir,
        FetchHubSnapshot(fs, *hub,
                         source.from_scratch ? HubNeed::kTokenizer
                                             : HubNeed::kWeightsLater));
  } else if (lone ? !fs->Exists(name) : !fs->List(source.dir).ok()) {
    return absl::InvalidArgumentError(
        "--model " + name +
        ": expected a hub name, a model's directory, a config.json, a "
        ".safetensors file, "
        "tiny or small");
  }
  return source;
}

absl::StatusOr<ModelConfig> ReadBuiltInConfig(FileSystem* fs,
                                              const HfSource& source) {
  if (!source.lone) return ReadHfConfig(fs, source.dir);
  ASSIGN_OR_RETURN(const std::string json, ReadFile(fs, source.name, 1 << 20));
  return ParseHfConfig(source.name, json);
}

// `is_named` says whether the run file must name that tokenizer.
absl::Status UseOwnTokenizer(FileSystem* fs, const HfSource& source,
                             bool is_named, InitModel& model) {
  auto own = OpenTokenizer(fs, source.dir);
  RETURN_IF_ERROR(WithContext(own.status(), "the model needs a --tokenizer"));
  model.tokenizer = *std::move(own);
  if (is_named) model.tokenizer_name = source.lone ? source.dir : source.name;
  return absl::OkStatus();
}

absl::Status UseBuiltInTrainer(FileSystem* fs, const HfSource& source,
                               ModelConfig config, InitModel& model) {
  model.on_hub = source.on_hub && !source.from_scratch;
  model.positions = config.max_positions;
  const bool own_tokenizer = model.tokenizer_name.empty();
  if (own_tokenizer &&
      (config.vocab != kByteVocab || !HfTokenizerFiles(fs, source.dir).empty()))
    RETURN_IF_ERROR(UseOwnTokenizer(fs, source, source.from_scratch, model));
  if (!own_tokenizer || config.vocab < model.tokenizer->size())
    config.vocab = model.tokenizer->size();
  // The shape's context and its scaling come from later stages of its training.
  config.max_positions = 0;
  config.rope_scaling = {};
  if (source.from_scratch) model.shape = ShapeSection(config);
  return absl::OkStatus();
}

absl::Status UseTransformers(FileSystem* fs, const Invocation& flags,
                             const HfSource& source,
                             const std::string& run_file, InitModel& model) {
  InitialFileRequest request = {
      .source = source.lone ? source.name : source.dir,
      .path = InitialFileOf(run_file),
      .from_scratch = source.from_scratch,
      .trust_remote_code = flags.Has("trust-remote-code"),
      .tokenizer = flags.Has("tokenizer") ? "other" : "none"};
  if (!flags.Has("tokenizer") && !HfTokenizerFiles(fs, source.dir).empty()) {
    RETURN_IF_ERROR(UseOwnTokenizer(fs, source, /*is_named=*/true, model));
    request.tokenizer = "own";
  }
  request.tokenizer_size = model.tokenizer->size();
  request.seed = model.seed;
  ASSIGN_OR_RETURN(const ModelConfig config, WriteInitialFile(fs, request));
  model.initial_file = request.path;
  model.positions = config.max_positions;
  return absl::OkStatus();
}

absl::Status ReadHfModel(FileSystem* fs, const Invocation& flags,
                         const std::string& run_file, InitModel& model) {
  ASSIGN_OR_RETURN(const HfSource source, FindHfSource(fs, flags));
  model.pretrained = !source.from_scratch;
  const absl::StatusOr<ModelConfig> config = ReadBuiltInConfig(fs, source);
  if (flags.Has("trainer") ? flags.Get("trainer") == kTransformersTrainer
                           : IsBeyondBuiltInTrainer(config.status()))
    return UseTransformers(fs, flags, source, run_file, model);
  RETURN_IF_ERROR(config.status());
  return UseBuiltInTrainer(fs, source, *config, model);
}

absl::Status CheckTrainerFlag(const Invocation& flags, bool is_own_shape) {
  const std::string trainer = flags.Get("trainer");
  if (!flags.Has("trainer") || trainer == "built-in") return absl::OkStatus();
  if (trainer != kTransformersTrainer) {
    return absl::InvalidArgumentError("--trainer " + trainer +
                                      ": expected built-in or transformers");
  }
  if (!is_own_shape) return absl::OkStatus();
  return absl::InvalidArgumentError(
      "--trainer transformers needs a --model that is a hub name, a model's "
      "directory or a config.json");
}

}  // namespace

absl::StatusOr<InitModel> ReadInitModel(FileSystem* fs, const Invocation& flags,
                                        const std::string& run_file,
                                        uint64_t seed) {
  const std::string name = flags.Has("model") ? flags.Get("model") : "tiny";
  InitModel model;
  model.seed = seed;
  model.tokenizer_name = flags.Get("tokenizer");
  model.python = IsTensorFile(fs, name);
  if (model.python) {
    RETURN_IF_ERROR(CheckPythonFlags(flags));
    model.pretrained = true;
    return model;
  }
  RETURN_IF_ERROR(CheckTrainerFlag(flags, FindShape(name) != nullptr));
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
    RETURN_IF_ERROR(ReadHfModel(fs, flags, run_file, model));
  }
  return model;
}

}  // namespace diloco
