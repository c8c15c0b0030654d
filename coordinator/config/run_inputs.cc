#include "coordinator/config/run_inputs.h"

#include <algorithm>
#include <set>

#include "absl/strings/numbers.h"
#include "absl/strings/str_cat.h"
#include "common/base/status_macros.h"
#include "common/corpus/run_text.h"
#include "common/data/dataset_manifest.h"
#include "common/io/remove_tree.h"
#include "common/model/checkpoint_layout.h"
#include "common/model/hf_directory.h"
#include "common/model/hf_weights.h"
#include "common/model/named_tensors.h"
#include "common/model/tensor_file.h"
#include "common/model/tokenizer_files.h"
#include "coordinator/config/config_fields.h"
#include "coordinator/config/hub_inputs.h"
#include "coordinator/config/stored_defaults.h"

namespace diloco {
namespace {

constexpr char kSavedModel[] = "model";
constexpr char kSavedTokenizer[] = "tokenizer";
constexpr char kSavedManifest[] = "manifest";
constexpr char kSavedEval[] = "eval";

std::string SavedDir(const std::string& state_dir, const char* kind) {
  return JoinPath(RunInputsDir(state_dir), kind);
}

std::string SavedSetsDir(const std::string& state_dir) {
  return SavedDir(state_dir, "sets");
}

std::string SavedAttachmentDir(const std::string& state_dir) {
  return JoinPath(SavedDir(state_dir, kSavedModel), kAttachmentDir);
}

std::string SameNameIn(const std::string& dir, const std::string& path) {
  return JoinPath(dir, FlatFileName(path));
}

std::vector<std::string> NamedTokenizerFiles(const RunConfig& config) {
  std::vector<std::string> paths;
  paths.reserve(config.data.tokenizer_files.size());
  for (const ContentFile& file : config.data.tokenizer_files) {
    paths.push_back(file.path);
  }
  return paths;
}

// Makes `dir` hold exactly those of `paths` that exist.
absl::Status Mirror(FileSystem* fs, const std::vector<std::string>& paths,
                    const std::string& dir) {
  std::set<std::string> copies;
  for (const std::string& path : paths) {
    if (!fs->Exists(path)) continue;
    const std::string copy = SameNameIn(dir, path);
    copies.insert(copy);
    const absl::StatusOr<std::string> content = ReadFile(fs, path);
    RETURN_IF_ERROR(content.status());
    if (ReadFile(fs, copy) == content) continue;
    RETURN_IF_ERROR(fs->CreateDirs(dir));
    RETURN_IF_ERROR(WriteFileAtomic(fs, copy, *content));
  }
  if (!fs->Exists(dir)) return absl::OkStatus();
  ASSIGN_OR_RETURN(const std::vector<std::string> names, fs->List(dir));
  for (const std::string& name : names) {
    const std::string copy = JoinPath(dir, name);
    if (!copies.contains(copy)) RETURN_IF_ERROR(fs->Remove(copy));
  }
  return absl::OkStatus();
}

// The manifest next to a shard gives the width of its ids.
absl::Status MirrorShard(FileSystem* fs, const std::string& shard,
                         const std::string& dir) {
  return Mirror(fs, {JoinPath(DirName(shard), kManifestName), shard}, dir);
}

absl::Status SaveEvalSets(FileSystem* fs, const RunConfig& config) {
  const std::string dir = SavedSetsDir(config.state.dir);
  for (const auto& [name, set] : config.eval.sets)
    RETURN_IF_ERROR(MirrorShard(fs, set.path, JoinPath(dir, name)));
  for (const std::string& name :
       fs->List(dir).value_or(std::vector<std::string>())) {
    if (!config.eval.sets.contains(name)) RemoveTree(fs, JoinPath(dir, name));
  }
  return absl::OkStatus();
}

// The built-in trainer's record of its checkpoint's layout.
std::string SavedLayoutRecord(const std::string& state_dir) {
  return JoinPath(RunInputsDir(state_dir), kCheckpointLayoutFile);
}

// Weights that cannot be read either fail the start, or are no longer needed.
absl::Status SaveLayoutRecord(FileSystem* fs, const RunConfig& config) {
  const std::string path = SavedLayoutRecord(config.state.dir);
  if (fs->Exists(path)) return absl::OkStatus();
  const std::string record =
      RecordHfLayout(fs, config.model_dir, config.model).value_or("");
  return record.empty() ? absl::OkStatus() : WriteFileAtomic(fs, path, record);
}

// A cache may be cleared file by file.
bool LostModelFiles(FileSystem* fs, const std::string& original,
                    const std::string& saved) {
  if (!fs->Exists(JoinPath(saved, "config.json"))) return false;
  const auto lost = [&](const std::string& copy) {
    return !fs->Exists(SameNameIn(original, copy));
  };
  return lost("config.json") ||
         std::ranges::any_of(HfTokenizerFiles(fs, saved), lost);
}

}  // namespace

std::string RunInputsDir(const std::string& state_dir) {
  return JoinPath(state_dir, "inputs");
}

std::string SavedTextDir(const std::string& state_dir) {
  return SavedDir(state_dir, "text");
}

std::string SavedEvalTextDir(const std::string& state_dir) {
  return SavedDir(state_dir, "eval-text");
}

std::vector<std::string> ExportFilesOf(FileSystem* fs,
                                       const RunConfig& config) {
  std::vector<std::string> files =
      CompleteTokenizerFiles(fs, NamedTokenizerFiles(config), config.model_dir);
  if (!config.model.named_tensors) {
    const std::string record = SavedLayoutRecord(config.state.dir);
    if (fs->Exists(record)) files.push_back(record);
    return files;
  }
  // The run file's tokenizer overrides the attached one.
  std::set<std::string> taken = {kFrozenAttachment, kPlanAttachment};
  for (const std::string& path : files) taken.insert(FlatFileName(path));
  const std::string dir = SavedAttachmentDir(config.state.dir);
  for (const std::string& name :
       fs->List(dir).value_or(std::vector<std::string>())) {
    if (!taken.contains(name)) files.push_back(JoinPath(dir, name));
  }
  return files;
}

int64_t InheritedContext(FileSystem* fs, const std::string& state_dir) {
  const auto text = ReadFile(fs, JoinPath(state_dir, kInheritedContext));
  int32_t context = 0;
  return text.ok() && absl::SimpleAtoi(*text, &context) ? context : 0;
}

TrainedAs TrainedAsOf(FileSystem* fs, const RunConfig& config) {
  TrainedAs trained;
  if (config.model.HasOwnLoop()) return trained;
  if (config.StartsFromRandomWeights())
    trained.new_model_context = std::max<int64_t>(
        config.train.seq_len, InheritedContext(fs, config.state.dir));
  int64_t id = config.data.eos_id;
  if (config.data.text != nullptr) {
    const TextRecipe& recipe = config.data.text->recipe;
    if (recipe.eos_id >= 0) id = recipe.eos_id;
    trained.bos = recipe.sources[0].spec.bos;
    for (const RecipeSource& source : recipe.sources) {
      trained.separators.push_back(source.spec.separator);
      // A chat ends its turns with one of these, and may have its own start.
      if (source.spec.special_tokens) {
        trained.separators.insert(trained.separators.end(),
                                  {"", "<|im_end|>", "<|eot_id|>"});
      }
      if (source.spec.special_tokens || source.token_ids ||
          source.spec.bos != trained.bos)
        trained.bos.clear();
    }
  } else if (id < 0 && config.data.manifest.has_value()) {
    id = ReadManifest(fs, config.data.manifest->path)
             .value_or(DatasetManifest())
             .eos_id;
  }
  if (id >= 0) trained.separator_ids = {static_cast<int32_t>(id)};
  if (id < 0 && config.data.text == nullptr) {
    // Each site has chosen among these for its private text.
    trained.separators.assign(std::begin(kDocumentEnds),
                              std::end(kDocumentEnds));
    trained.separators.emplace_back();
  }
  return trained;
}

std::string SavedAttachment(FileSystem* fs, const std::string& state_dir,
                            const std::string& name) {
  return ReadFile(fs, JoinPath(SavedAttachmentDir(state_dir), name))
      .value_or("");
}

absl::Status SaveRunInputs(FileSystem* fs, const RunConfig& config) {
  const auto save = [&](const char* kind,
                        const std::vector<std::string>& paths) {
    return Mirror(fs, paths, SavedDir(config.state.dir, kind));
  };
  RETURN_IF_ERROR(SaveDefaults(fs, config));
  if (config.model.named_tensors) {
    const std::string dir = SavedDir(config.state.dir, kSavedModel);
    const std::string copy = JoinPath(dir, kTensorListFile);
    const std::string list = ModelJson(config.model);
    if (ReadFile(fs, copy).value_or("") != list) {
      // Like the initial values, the attachments are read only once.
      ASSIGN_OR_RETURN(const auto attachments,
                       ReadTensorFileAttachments(fs, config.model_dir));
      const std::string files = SavedAttachmentDir(config.state.dir);
      for (const auto& [name, content] : attachments) {
        RETURN_IF_ERROR(fs->CreateDirs(files));
        RETURN_IF_ERROR(WriteFileAtomic(fs, JoinPath(files, name), content));
      }
      RETURN_IF_ERROR(fs->CreateDirs(dir));
      RETURN_IF_ERROR(WriteFileAtomic(fs, copy, list));
    }
  } else if (!config.model_dir.empty()) {
    std::vector<std::string> files = HfTokenizerFiles(fs, config.model_dir);
    files.push_back(JoinPath(config.model_dir, kHfGenerationConfig));
    files.push_back(JoinPath(config.model_dir, "config.json"));
    for (const std::string& path : NamedChatTemplates(fs, config.model_dir)) {
      files.push_back(path);
    }
    RETURN_IF_ERROR(RecordHubInput(fs, config.model_dir,
                                   SavedDir(config.state.dir, kSavedModel)));
    RETURN_IF_ERROR(save(kSavedModel, files));
    RETURN_IF_ERROR(SaveLayoutRecord(fs, config));
  }
  if (!config.data.tokenizer_files.empty()) {
    RETURN_IF_ERROR(
        RecordHubInput(fs, DirName(config.data.tokenizer_files[0].path),
                       SavedDir(config.state.dir, kSavedTokenizer)));
  }
  RETURN_IF_ERROR(
      save(kSavedTokenizer,
           CompleteTokenizerFiles(fs, NamedTokenizerFiles(config), "")));
  if (config.data.manifest.has_value()) {
    RETURN_IF_ERROR(save(kSavedManifest, {config.data.manifest->path}));
  }
  RETURN_IF_ERROR(SaveEvalSets(fs, config));
  if (config.data.text != nullptr)
    RETURN_IF_ERROR(
        SaveRunText(fs, *config.data.text, SavedTextDir(config.state.dir)));
  if (config.eval.text != nullptr)
    RETURN_IF_ERROR(
        SaveRunText(fs, *config.eval.text, SavedEvalTextDir(config.state.dir)));
  const std::optional<ContentFile>& shard = config.eval.shard;
  if (!shard.has_value() || shard->path.empty()) return absl::OkStatus();
  const std::string dir = SavedDir(config.state.dir, kSavedEval);
  if (shard->content == nullptr) return MirrorShard(fs, shard->path, dir);
  RETURN_IF_ERROR(fs->CreateDirs(dir));
  return WriteFileAtomic(fs, SameNameIn(dir, shard->path), *shard->content);
}

absl::Status MarkTextDefaults(FileSystem* fs, const std::string& state_dir) {
  RETURN_IF_ERROR(fs->CreateDirs(RunInputsDir(state_dir)));
  return WriteFileAtomic(fs, JoinPath(state_dir, kTextDefaultsMark), "1\n");
}

absl::Status MarkSiteValidation(FileSystem* fs, const RunConfig& config) {
  // Even a slow site evaluates all of its own tokens, so they are few.
  constexpr uint64_t kMaxTokens = 32'000, kShareOfEvalTokens = 8;
  constexpr uint64_t kMinSequences = 4;
  const uint64_t seq_len = config.train.seq_len;
  if (config.eval.every == 0 || seq_len == 0) return absl::OkStatus();
  const uint64_t wanted = config.eval.tokens == 0 ? config.train.batch_tokens *
                                                        config.sync.interval / 2
                                                  : config.eval.tokens;
  const uint64_t sequences =
      std::max(kMinSequences,
               std::min(kMaxTokens, wanted / kShareOfEvalTokens) / seq_len);
  const std::string dir = RunInputsDir(config.state.dir);
  RETURN_IF_ERROR(fs->CreateDirs(dir));
  return WriteFileAtomic(fs, JoinPath(dir, kSiteValidationName),
                         absl::StrCat(sequences * seq_len, " ", seq_len, "\n"));
}

std::string SavedEvalSet(const std::string& state_dir, const std::string& name,
                         const std::string& path) {
  return SameNameIn(JoinPath(SavedSetsDir(state_dir), name), path);
}

absl::StatusOr<std::string> SavedManifest(FileSystem* fs,
                                          const std::string& state_dir) {
  const std::string dir = SavedDir(state_dir, kSavedManifest);
  ASSIGN_OR_RETURN(const std::vector<std::string> names, fs->List(dir));
  if (names.empty()) return absl::NotFoundError(dir + " has no manifest");
  return JoinPath(dir, names.front());
}

std::string PreferSavedInput(FileSystem* fs, const std::string& state_dir,
                             const std::string& path) {
  for (const char* kind : {kSavedModel, kSavedTokenizer, kSavedEval}) {
    std::string copy = SameNameIn(SavedDir(state_dir, kind), path);
    if (fs->Exists(copy) && ReadFile(fs, copy) == ReadFile(fs, path)) {
      return copy;
    }
  }
  return path;
}

absl::Status ResolveHubNames(FileSystem* fs, const Node& root,
                             const std::string& state_dir, RunConfig* config,
                             RunFileExtras* extras, ConfigErrors* errors) {
  const auto resolve = [&](const char* section, const char* key,
                           const char* kind, HubNeed need, std::string* path) {
    const Node::Entry* entry = root.Find(section);
    if (entry != nullptr) entry = entry->value.Find(key);
    if (entry == nullptr) return absl::OkStatus();
    const Node& value =
        entry->value.items.empty() ? entry->value : entry->value.items[0];
    absl::Status status =
        ResolveHubInput(fs, value.text, config->directory,
                        SavedDir(state_dir, kind), need, path);
    if (status.ok()) return status;
    const bool may_pass =
        errors->empty() &&
        (absl::IsDeadlineExceeded(status) || absl::IsCancelled(status));
    errors->Add(value.position, absl::StrCat(section, ".", key),
                status.message());
    return may_pass ? absl::Status(status.code(), errors->ToStatus().message())
                    : errors->ToStatus();
  };
  if (!IsTensorFile(fs, config->model_dir)) {
    RETURN_IF_ERROR(resolve("model", "from", kSavedModel,
                            HubNeed::kWeightsLater, &config->model_dir));
  }
  if (extras->tokenizer.empty()) return absl::OkStatus();
  return resolve("data", "tokenizer", kSavedTokenizer, HubNeed::kTokenizer,
                 extras->tokenizer.data());
}

std::vector<std::string> UseSavedInputs(FileSystem* fs,
                                        const std::string& state_dir,
                                        RunConfig* config,
                                        RunFileExtras* extras) {
  std::vector<std::string> warnings;
  const auto use = [&](std::string& path, const std::string& copy) {
    warnings.push_back(absl::StrCat(
        path, " is missing or incomplete; using the run's copy, ", copy));
    path = copy;
  };
  const auto use_file = [&](std::string& path, const char* kind) {
    const std::string copy = SameNameIn(SavedDir(state_dir, kind), path);
    if (!path.empty() && !fs->Exists(path) && fs->Exists(copy)) use(path, copy);
  };
  const std::string model = SavedDir(state_dir, kSavedModel);
  if (!config->model_dir.empty() &&
      LostModelFiles(fs, config->model_dir, model)) {
    use(config->model_dir, model);
  }
  const std::string tensors = JoinPath(model, kTensorListFile);
  if (IsTensorFile(fs, config->model_dir) && !fs->Exists(config->model_dir) &&
      fs->Exists(tensors)) {
    use(config->model_dir, tensors);
  }
  use_file(extras->manifest, kSavedManifest);
  use_file(extras->eval_shard, kSavedEval);
  for (auto& [name, set] : config->eval.sets) {
    const std::string copy = SavedEvalSet(state_dir, name, set.path);
    if (!fs->Exists(set.path) && fs->Exists(copy)) use(set.path, copy);
  }
  const std::string tokenizer = SavedDir(state_dir, kSavedTokenizer);
  for (std::string& path : extras->tokenizer) {
    use_file(path, kSavedTokenizer);
    // What is still missing was a directory.
    if (!fs->Exists(path) && fs->Exists(tokenizer)) use(path, tokenizer);
  }
  return warnings;
}

}  // namespace diloco
