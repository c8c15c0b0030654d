#include "coordinator/config/config.h"

#include <algorithm>
#include <set>

#include "absl/strings/escaping.h"
#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "absl/types/span.h"
#include "common/base/edit_distance.h"
#include "common/base/status_macros.h"
#include "common/config/document.h"
#include "common/config/field_table.h"
#include "common/corpus/run_text.h"
#include "common/data/dataset_manifest.h"
#include "common/model/byte_tokenizer.h"
#include "common/model/hf_directory.h"
#include "common/model/named_tensors.h"
#include "common/model/tokenizer_files.h"
#include "common/model/tokenizer_ids.h"
#include "coordinator/aggregate/outer_rules.h"
#include "coordinator/config/config_fields.h"
#include "coordinator/config/defaults.h"
#include "coordinator/config/derived.h"
#include "coordinator/config/eval_shard.h"
#include "coordinator/config/leased_files.h"
#include "coordinator/config/model_keys.h"
#include "coordinator/config/presets.h"
#include "coordinator/config/rule_keys.h"
#include "coordinator/config/run_inputs.h"
#include "coordinator/config/section_checks.h"
#include "coordinator/config/store_config.h"
#include "coordinator/config/stored_defaults.h"
#include "coordinator/config/sync_advice.h"
#include "coordinator/store/settings_file.h"

namespace diloco {
namespace {

constexpr const char* kWorkerKeys[] = {"coordinator", "scratch", "shard",
                                       "data_dir", "device"};

// One file being checked: its table, what it filled, and what is wrong.
class Checker {
 public:
  Checker(FileSystem* fs, const std::string& path)
      : fs_(fs),
        base_(DirName(path)),
        errors_(path),
        table_(RunFileTable(&loaded_.config, &extras_, base_)) {}

  absl::StatusOr<LoadedRun> Run(absl::string_view text,
                                StoredDefaultsOf source = {}) {
    Node root;
    if (!ParseDocument(text, &errors_, &root)) return errors_.ToStatus();
    if (root.Find("model") == nullptr && root.Find("train") == nullptr &&
        std::ranges::any_of(kWorkerKeys, [&](const char* key) {
          return root.Find(key) != nullptr;
        })) {
      errors_.Add({1, 1}, "",
                  "this is a worker's file, not a run file; check it with "
                  "diloco-worker run --check --config FILE");
      return errors_.ToStatus();
    }
    RunConfig& config = loaded_.config;
    config.directory = base_;
    if (base_ != ".") {
      config.state.dir = JoinPath(base_, config.state.dir);
      config.exports.dir = JoinPath(base_, config.exports.dir);
    }
    table_.ReadAhead(root, "state.dir");
    if (source.state_dir.empty()) source.state_dir = config.state.dir;
    const std::string& saved = source.state_dir;
    RETURN_IF_ERROR(ReadKeys(root, source));
    RETURN_IF_ERROR(
        ResolveHubNames(fs_, root, saved, &config, &extras_, &errors_));
    loaded_.warnings = UseSavedInputs(fs_, saved, &config, &extras_);
    config.train.precision_is_default = !table_.IsSet("train.precision");
    ResolveModel(fs_, table_, errors_, config);
    ResolveSteps(file_);
    ChooseDefaults(file_);
    ResolveTransfer(file_);
    ResolveDerived(file_, config.state.dir);
    CheckSecurity(file_);
    RecordDefaults(file_);
    CheckTrain(file_);
    CheckSync(file_);
    CheckStore(file_);
    CheckData();
    RETURN_IF_ERROR(CheckText(file_, saved));
    CheckMixture();
    CheckPacking();
    CheckEval(file_);
    CheckExports(file_);
    CheckNotify(file_);
    if (!table_.IsSet("listen.control")) ChooseControlAddress(config);
    RETURN_IF_ERROR(errors_.ToStatus());
    for (const std::string& warning : table_.warnings()) {
      loaded_.warnings.push_back(warning);
    }
    return std::move(loaded_);
  }

  // Other values for some keys of a configuration that is good.
  absl::StatusOr<RunConfig> Change(
      const RunConfig& config,
      const std::map<std::string, std::string>& values) {
    loaded_.config = config;
    loaded_.config.in_steps = {};  // Its own lengths are in tokens by now.
    for (const auto& [key, value] : values) {
      RETURN_IF_ERROR(CheckMayChange(key));
      const std::string problem = table_.Assign(key, value);
      if (!problem.empty()) errors_.Add({}, key, problem);
    }
    ResolveSteps(file_);
    RunConfig& changed = loaded_.config;
    if (values.contains("sync.min_interval")) ResolveInterval(changed);
    if (changed.sync.interval_is_start)
      changed.sync.interval = changed.sync.interval_start;
    for (const char* key : kDerivedKeys) {
      if (values.contains(key) && changed.derived.contains(key))
        Derive(key, changed.join.workers(), changed);
    }
    if (values.contains("train.precision")) {
      loaded_.config.train.precision_is_default = false;
    }
    if (errors_.empty()) {
      CheckTrain(file_);
      CheckSync(file_);
      CheckStore(file_);
      CheckMixture();
      CheckEvalTokens(file_);
      // Nobody would see a warning here.
      const auto risk = SparseInstability(loaded_.config);
      if (risk && !SparseInstability(config)) Error(risk->key, risk->text);
    }
    if (!errors_.empty()) return absl::InvalidArgumentError(errors_.Words());
    return std::move(loaded_.config);
  }

 private:
  // Reads the file's keys over the defaults that follow from no other key.
  absl::Status ReadKeys(const Node& root, const StoredDefaultsOf& source) {
    constexpr char kPresetKey[] = "sync.preset";
    RunConfig& config = loaded_.config;
    table_.ReadAhead(root, "run.name");
    ASSIGN_OR_RETURN(config.defaults, ReadStoredDefaults(file_, source));
    ApplyDefaultTable(table_);
    if (config.defaults.contains(kPresetKey))
      table_.AssignDefault(kPresetKey, config.defaults[kPresetKey]);
    table_.ReadAhead(root, kPresetKey);
    ApplyPreset(config.sync.preset, &config);
    table_.Read(root, &errors_);
    ApplyStoredDefaults(file_, source);
    // The presets' outer rate and momentum are meant for SGD.
    const OuterRule& outer = *FindRule(OuterRules(), config.outer.rule);
    if (outer.lr > 0 && file_.IsOpen(kOuterLrKey)) config.outer.lr = outer.lr;
    if (outer.lr > 0 && file_.IsOpen(kOuterMomentumKey))
      config.outer.momentum = RunConfig().outer.momentum;
    return absl::OkStatus();
  }

  absl::Status CheckMayChange(const std::string& key) const {
    const Field* field = table_.Find(key);
    if (field == nullptr) {
      std::vector<std::string> keys;
      for (const Field& known : table_.fields()) keys.push_back(known.path);
      const std::string nearest = NearestName(key, keys);
      return absl::NotFoundError(absl::StrCat(
          "there is no setting ", key,
          nearest.empty() ? "." : absl::StrCat("; did you mean ", nearest, "?"),
          " dilococtl set --list shows those that may change"));
    }
    if (!KeyApplies(loaded_.config, key)) {
      return absl::FailedPreconditionError(
          absl::StrCat(key, " ", kLeftToPython));
    }
    if (key == "eval.shard") {
      return absl::FailedPreconditionError(
          "eval.shard is a file: name it in the run file and start the "
          "coordinator with --accept");
    }
    switch (field->change) {
      case Change::kFixed:
        return absl::FailedPreconditionError(absl::StrCat(
            key,
            " is fixed: the workers' state and the state directory depend on "
            "it; to change it, use dilococtl fork --continue with another run "
            "file, or for another model start a new run"));
      case Change::kLocal:
        return absl::FailedPreconditionError(
            absl::StrCat(key,
                         " belongs to the coordinator's machine: change "
                         "the run file and restart the coordinator"));
      case Change::kBoundary:
      case Change::kAtOnce:
        break;
    }
    return absl::OkStatus();
  }

  void Error(absl::string_view path, absl::string_view message) {
    errors_.Add(table_.Where(path), path, message);
  }

  // Adds what `path` names; the errors point at `key`.
  void AddTokenizerFile(absl::string_view key, const std::string& path) {
    const absl::StatusOr<std::string> content = ReadTokenizerFile(fs_, path);
    if (!content.ok()) {
      Error(key, content.status().message());
      return;
    }
    const std::string own_name = path.substr(path.rfind('/') + 1);
    if (!IsPlainFileName(own_name)) {
      Error(key,
            absl::StrCat("the file \"", absl::CHexEscape(own_name),
                         "\" goes into every export: rename it to "
                         "letters, digits, '.', '_' and '-' (not hidden)"));
      return;
    }
    const std::string name = StandardTokenizerName(path, *content);
    static const std::set<std::string>* const kTaken =
        new std::set<std::string>{"config.json", "model.safetensors",
                                  "model.safetensors.index.json", "README.md"};
    if (kTaken->count(name) > 0 || !tokenizer_names_.insert(name).second) {
      Error(key, absl::StrCat("two files of an export would be called ", name));
      return;
    }
    RunConfig& config = loaded_.config;
    config.data.tokenizer_files.push_back({path, Sha256(*content)});
    if (name != "tokenizer.json" && name != "tokenizer.model") return;
    const auto ids = ReadTokenizerIds(name, *content);
    // Other kinds of both exist (tiktoken ranks): they only travel.
    if (!ids.ok()) {
      unread_tokenizer_ = true;
      return;
    }
    const int64_t vocab = config.model.vocab;
    if (vocab > 0 && ids->size > vocab) {
      Error(key, absl::StrCat(path, " has ", ids->size,
                              " tokens, the model's vocabulary only ", vocab));
    }
    tokenizer_ = path;
    config.data.tokenizers.push_back(ids->digest);
    config.data.tokenizers.push_back(BlockDigest(*content));
  }

  void ReadManifest(const std::string& content) {
    const absl::StatusOr<DatasetManifest> manifest =
        ParseManifest(extras_.manifest, content);
    if (!manifest.ok()) {
      Error("data.manifest", manifest.status().message());
      return;
    }
    RunConfig& config = loaded_.config;
    if (config.data.leased) {
      absl::StatusOr<std::vector<DataFile>> files =
          FilesToLease(*manifest, config.model.vocab, config.train.seq_len);
      if (files.ok()) {
        config.data.files =
            std::make_shared<const std::vector<DataFile>>(*std::move(files));
      } else {
        Error("data.manifest",
              absl::StrCat(extras_.manifest, ": ", files.status().message()));
      }
    }
    manifest_ = *manifest;
    config.data.bytes_per_token =
        manifest->BytesPerToken(extras_.eval_shard).value_or(0);
  }

  void CheckMixture() {
    RunConfig::Data& data = loaded_.config.data;
    data.sources.reset();
    if (data.mixture.empty()) return;
    if (!data.leased) {
      Error("data.mixture",
            "with data.assignment local every worker mixes its own data: "
            "`mixture` in the worker's file; expected none, or leased");
      return;
    }
    if (data.files == nullptr) return;  // The manifest's error says why.
    absl::StatusOr<std::vector<DataSource>> sources =
        SourcesOf(*data.files, data.mixture);
    if (!sources.ok()) {
      Error("data.mixture", sources.status().message());
      return;
    }
    data.sources =
        std::make_shared<const std::vector<DataSource>>(*std::move(sources));
  }

  void CheckPacking() {
    RunConfig::Data& data = loaded_.config.data;
    if (!data.masked) {
      if (table_.IsSet("data.eos_id")) {
        table_.Warn(errors_, "data.eos_id",
                    "set, but only data.packing masked uses it");
      }
      return;
    }
    if (data.eos_id < 0) data.eos_id = manifest_.eos_id;
    if (const std::string cut = SplitDocumentsWarning(manifest_, data.eos_id);
        !cut.empty()) {
      Error("data.packing", absl::StrCat(extras_.manifest, ": ", cut));
    }
    if (data.eos_id < 0) {
      Error("data.packing",
            extras_.manifest.empty()
                ? "masked needs the id that ends a document: data.eos_id, or a "
                  "data.manifest that states it"
                : absl::StrCat("masked needs the id that ends a document, and ",
                               extras_.manifest,
                               " states none: set data.eos_id"));
    } else if (data.eos_id >= loaded_.config.model.vocab &&
               loaded_.config.model.vocab > 0) {
      Error("data.eos_id",
            absl::StrCat(data.eos_id, " is not below the vocabulary of ",
                         loaded_.config.model.vocab));
    }
  }

  void CheckData() {
    RunConfig& config = loaded_.config;
    if (!extras_.manifest.empty()) {
      absl::StatusOr<std::string> content = ReadFile(fs_, extras_.manifest);
      if (content.ok()) {
        config.data.manifest = ContentFile{extras_.manifest, Sha256(*content)};
        ReadManifest(*content);
      } else {
        Error("data.manifest", content.status().message());
      }
    }
    if (config.data.leased && extras_.manifest.empty() &&
        config.data.texts.empty()) {
      Error("data.assignment",
            "leased assigns the training files of data.manifest: name the "
            "dataset.json that lists them");
    }
    std::vector<std::string> named = extras_.tokenizer;
    const char* key = "data.tokenizer";
    if (named.empty() && !config.model_dir.empty()) {
      named = HfTokenizerFiles(fs_, config.model_dir);
      key = "model.from";
    }
    for (const std::string& path : named) {
      if (!fs_->List(path).ok()) {
        AddTokenizerFile(key, path);
        continue;
      }
      const std::vector<std::string> files = HfTokenizerFiles(fs_, path);
      if (files.empty() && !HasByteTokenizer(fs_, path)) {
        Error(key, absl::StrCat("the directory ", path,
                                " has no tokenizer files (tokenizer.model, "
                                "tokenizer.json, ...)"));
      }
      for (const std::string& file : files) AddTokenizerFile(key, file);
    }
    const absl::Status whole =
        CheckTokenizerFiles(fs_, ExportFilesOf(fs_, config));
    if (!whole.ok() && errors_.empty()) {
      // A run that an earlier release has started must still open.
      if (fs_->Exists(RunInputsDir(config.state.dir))) {
        table_.Warn(errors_, key, whole.message());
      } else {
        Error(key, whole.message());
      }
    }
    CheckTokenizer();
    if (!config.model_dir.empty()) CheckSampling();
  }

  // To another tokenizer than that of the data the model's ids mean nothing.
  void CheckTokenizer() {
    RunConfig& config = loaded_.config;
    if (unread_tokenizer_) config.data.tokenizers.clear();
    // Without a tokenizer of the run's own, all shards share the manifest's.
    if (const auto digest = Digest::FromHex(manifest_.tokenizer_digest);
        digest.ok() && config.data.tokenizer_files.empty()) {
      config.data.tokenizers = {*digest};
    }
    if (IsOfTokenizer(manifest_.made_with(), config.data.tokenizers)) {
      return;
    }
    Error("data.manifest",
          absl::StrCat(
              extras_.manifest, " was made with another tokenizer (",
              manifest_.tokenizer == kBytesTokenizer
                  ? kBytesTokenizer
                  : JoinPath(DirName(extras_.manifest), manifest_.tokenizer),
              ") than the run's, ", tokenizer_, ": tokenize the text with that",
              config.StartsFromRandomWeights()
                  ? ", or name the other in data.tokenizer"
                  : ""));
  }

  // With its own tokenizer the model that a run starts from is sampled from as
  // before. To another one its ids mean something else.
  void CheckSampling() {
    RunConfig& config = loaded_.config;
    std::vector<std::string> files;
    for (const ContentFile& file : config.data.tokenizer_files) {
      files.push_back(file.path);
    }
    if (!IsTokenizerOf(fs_, config.model_dir, files)) {
      config.model.bos_ids = config.model.eos_ids = config.model.pad_ids = {};
      return;
    }
    const std::string generation =
        JoinPath(config.model_dir, kHfGenerationConfig);
    if (fs_->Exists(generation) &&
        tokenizer_names_.count(kHfGenerationConfig) == 0) {
      AddTokenizerFile("model.from", generation);
    }
  }

  FileSystem* const fs_;
  const std::string base_;
  ConfigErrors errors_;
  LoadedRun loaded_;
  RunFileExtras extras_;
  std::set<std::string> tokenizer_names_;
  std::string tokenizer_;          // The last one that could be read.
  bool unread_tokenizer_ = false;  // Another could not.
  DatasetManifest manifest_;
  FieldTable table_;
  const RunFile file_ = {fs_, loaded_.config, extras_, table_, errors_};
};

// A table over a copy of `config`, for printing.
struct PrintTable {
  explicit PrintTable(const RunConfig& source)
      : config(source), table(RunFileTable(&config, &extras, ".")) {
    for (const ContentFile& file : config.data.tokenizer_files) {
      extras.tokenizer.push_back(file.path);
    }
    if (config.data.manifest) extras.manifest = config.data.manifest->path;
    if (config.eval.shard) extras.eval_shard = config.eval.shard->path;
  }
  bool Applies(const Field& field) const {
    return KeyApplies(config, field.path) &&
           std::ranges::count(unused, field.path) == 0;
  }
  RunConfig config;
  RunFileExtras extras;
  FieldTable table;
  std::vector<std::string> unused = UnusedRuleParams(config);
};

}  // namespace

absl::StatusOr<LoadedRun> ParseRunConfig(FileSystem* fs,
                                         const std::string& path,
                                         absl::string_view text) {
  return Checker(fs, path).Run(text);
}

absl::StatusOr<LoadedRun> LoadRunConfig(FileSystem* fs,
                                        const std::string& path) {
  return LoadRunConfig(fs, path, StoredDefaultsOf());
}

absl::StatusOr<LoadedRun> LoadRunConfig(FileSystem* fs, const std::string& path,
                                        const StoredDefaultsOf& source) {
  ASSIGN_OR_RETURN(const std::string text, ReadConfigFile(fs, path));
  return Checker(fs, path).Run(text, source);
}

std::string PrintRunConfig(
    const RunConfig& config,
    const std::map<std::string, std::string>& from_journal) {
  PrintTable print(config);
  return print.table.Print(
      [&](const Field& field) {
        return print.Applies(field) &&
               (config.model_dir.empty() || !IsShapeKey(field.path));
      },
      [&](const Field& field) -> std::string {
        if (from_journal.contains(field.path)) return "from the run's journal";
        const auto derived = config.derived.find(field.path);
        return derived == config.derived.end() ? ""
                                               : "auto: " + derived->second;
      });
}

std::string SettingsText(const RunConfig& config) {
  PrintTable print(config);
  const SettingValues omitted = OmittedSettings();
  std::string text;
  for (const Field& field : print.table.fields()) {
    if (field.change == Change::kLocal || field.path == "model.from" ||
        field.path == "data.manifest" || field.path == "data.tokenizer" ||
        field.path == "eval.shard" || field.path == "data.text") {
      continue;
    }
    if (!print.Applies(field) ||
        (config.model.transformers && IsShapeKey(field.path)))
      continue;
    // They have no meaning for one fragment.
    if (config.sync.fragments.count == 1 &&
        (field.path == "sync.pattern" || field.path == "sync.fragment_names")) {
      continue;
    }
    const std::string value = field.value.print();
    if (!omitted.contains(field.path) || omitted.at(field.path) != value)
      absl::StrAppend(&text, field.path, " = ", value, "\n");
  }
  if (config.sync.flatten_by_role)
    absl::StrAppend(&text, kFlattenRuleKey, " = by_role\n");
  if (config.model.named_tensors) {
    absl::StrAppend(&text,
                    "model.tensors = ", Sha256(ModelJson(config.model)).ToHex(),
                    "\n");
  }
  if (config.data.text != nullptr) {
    absl::StrAppend(
        &text, "data.text = ", Sha256(config.data.text->json).ToHex(), "\n");
  }
  if (config.data.manifest) {
    absl::StrAppend(
        &text, "data.manifest = ", config.data.manifest->digest.ToHex(), "\n");
  }
  for (const ContentFile& file : config.data.tokenizer_files) {
    // Nothing in the run follows from it.
    if (HfTokenizerName(file.path) == kHfGenerationConfig) continue;
    absl::StrAppend(&text, "data.tokenizer.", HfTokenizerName(file.path), " = ",
                    file.digest.ToHex(), "\n");
  }
  if (config.eval.shard) {
    absl::StrAppend(&text, "eval.shard = ", config.eval.shard->digest.ToHex(),
                    "\n");
  }
  return text;
}

Digest SettingsDigest(const RunConfig& config) {
  return Sha256(SettingsText(config));
}

std::vector<ChangeableSetting> ChangeableSettings() {
  PrintTable print{RunConfig()};
  std::vector<ChangeableSetting> settings;
  for (const Field& field : print.table.fields()) {
    if (field.change != Change::kBoundary && field.change != Change::kAtOnce) {
      continue;
    }
    settings.push_back({field.path, field.change == Change::kAtOnce,
                        field.value.expected, field.doc});
  }
  return settings;
}

absl::StatusOr<RunConfig> ChangeSettings(
    const RunConfig& config, const std::map<std::string, std::string>& values) {
  return Checker(FileSystem::Posix(), "settings").Change(config, values);
}

}  // namespace diloco
