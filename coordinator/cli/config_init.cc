#include "coordinator/cli/config_init.h"

#include <algorithm>
#include <cmath>
#include <cstdio>
#include <filesystem>
#include <limits>
#include <optional>
#include <set>

#include "absl/cleanup/cleanup.h"
#include "absl/strings/ascii.h"
#include "absl/strings/str_format.h"
#include "absl/strings/str_join.h"
#include "absl/strings/str_replace.h"
#include "common/base/ids.h"
#include "common/base/status_macros.h"
#include "common/corpus/draw_order.h"
#include "common/corpus/run_text.h"
#include "common/corpus/text_memo.h"
#include "common/io/path.h"
#include "common/io/shared_file_system.h"
#include "coordinator/cli/change_settings.h"
#include "coordinator/cli/example_run.h"
#include "coordinator/cli/init_model.h"
#include "coordinator/cli/init_summary.h"
#include "coordinator/config/config.h"
#include "coordinator/config/defaults.h"
#include "coordinator/plan/plan_summary.h"

namespace diloco {
namespace {

absl::Status InitForShards(const std::string& path) {
  FileSystem* const fs = FileSystem::Posix();
  const std::string listing = JoinPath(DirName(path), "data/dataset.json");
  DatasetManifest data;
  std::string text = kExampleRun;
  const auto leave_out = [&text](const std::string& line) {
    absl::StrReplaceAll({{line, "# " + line}}, &text);
  };
  if (fs->Exists(listing)) {
    ASSIGN_OR_RETURN(data, ReadManifest(fs, listing));
    absl::StrReplaceAll({{"vocab: 2048", absl::StrCat("vocab: ", data.vocab)}},
                        &text);
  } else {
    leave_out("manifest: ");
  }
  if (data.tokenizer.empty() || data.tokenizer == kBytesTokenizer)
    leave_out("tokenizer: ");
  const bool evaluates = fs->Exists(JoinPath(DirName(listing), "valid.bin"));
  if (!evaluates) leave_out("eval: ");
  RETURN_IF_ERROR(WriteFileAtomic(SharedFileSystem(), path, text));
  std::printf(
      "%s: a small model for two workers%s\n", path.c_str(),
      evaluates ? ", on the text in data/"
                : ". Lines that need data/ are commented out; enable them "
                  "after `diloco-worker tokenize --out data --valid-every N`");
  return absl::OkStatus();
}

// Each line of the file is a key with its value, and the reason for it.
void AddSetting(std::string& file, const std::string& line,
                const std::string& reason = "") {
  if (!reason.empty())
    absl::StrAppend(&file, line.substr(0, line.find_first_not_of(' ')), "# ",
                    reason, "\n");
  absl::StrAppend(&file, line, "\n");
}

absl::Status CheckInitFlags(const Invocation& flags) {
  for (const char* flag :
       {"field", "subset", "split", "documents", "encoding", "skip-bad"}) {
    if (flags.Has(flag) && !flags.Has("text") && !flags.Has("eval-text"))
      return absl::InvalidArgumentError(
          absl::StrCat("--", flag, " needs --text or --eval-text"));
  }
  if (flags.GetAll("eval-text").size() > 1)
    return absl::InvalidArgumentError(
        "give one --eval-text; eval.sets in the file can add others");
  if (flags.Has("tokens") && flags.Has("epochs"))
    return absl::InvalidArgumentError("choose one of --tokens and --epochs");
  if (flags.Has("text") && flags.Has("eval-text"))
    return absl::InvalidArgumentError(
        "--text provides its own validation documents; omit --eval-text, or "
        "set eval.text in the file afterwards");
  if (flags.Has("bits") && flags.Get("bits") != "2" && flags.Get("bits") != "4")
    return absl::InvalidArgumentError("--bits " + flags.Get("bits") +
                                      ": expected 4 or 2");
  if (flags.Has("name"))
    RETURN_IF_ERROR(ValidateName("--name", flags.Get("name")));
  for (const std::string& host : flags.GetAll("host")) {
    if (host.find_first_not_of("0.:[]") == std::string::npos)
      return absl::InvalidArgumentError(
          "--host " + host +
          ": workers cannot connect to that; give the name or address by which "
          "they reach this machine");
  }
  return absl::OkStatus();
}

absl::StatusOr<SizingInput> ReadNumberFlags(const Invocation& flags,
                                            uint64_t& seed) {
  SizingInput input;
  if (flags.Has("tokens")) {
    const auto no_steps = []() -> absl::StatusOr<uint64_t> {
      return absl::InvalidArgumentError(
          "config init needs --tokens in tokens, such as 300k");
    };
    ASSIGN_OR_RETURN(input.tokens, TokensOfFlag(flags, "tokens", no_steps));
  }
  const std::pair<const char*, Value> values[] = {
      {"workers", Count(&input.workers, 1, RunConfig().join.max_workers)},
      {"seed", Count(&seed, 0, std::numeric_limits<uint64_t>::max())},
      {"epochs", Real(&input.epochs, {0, 1000, /*above_min=*/true})},
      {"seq-len", Count(&input.seq_len, 2, 1 << 20)},
      {"batch-tokens", Count(&input.batch_tokens, 1, 1'000'000'000)}};
  for (const auto& [flag, value] : values) {
    Node node;
    node.kind = Node::Kind::kScalar;
    node.text = flags.Get(flag);
    if (flags.Has(flag) && !value.read(node).empty())
      return absl::InvalidArgumentError(absl::StrCat(
          "--", flag, " ", node.text, ": expected ", value.expected));
  }
  return input;
}

// Returns 0 for private text, and if the hub does not give every file's size.
uint64_t TokensOfText(const RunConfig& config) {
  if (config.data.text == nullptr) return 0;
  for (const RecipeSource& source : config.data.text->recipe.sources) {
    if (!source.hub.empty() &&
        std::ranges::count(source.files, 0U, &RecipeFile::bytes) > 0)
      return 0;
  }
  return std::llround(static_cast<double>(config.train.tokens) /
                      PassesOverCorpus(config));
}

// Names a text after the last part of its path, so that no name is taken twice.
std::string NameOfText(const std::string& path, std::set<std::string>& taken) {
  constexpr size_t kMaxStem = 40;
  const std::string named = WithoutSlash(path.substr(0, path.find('*')));
  std::string stem;
  for (const char c : named.substr(named.rfind('/') + 1, kMaxStem)) {
    if (c == '.') break;
    if (absl::ascii_isalnum(c) || (!stem.empty() && (c == '-' || c == '_')))
      stem += absl::ascii_tolower(c);
  }
  if (stem.empty()) stem = "text";
  std::string name = stem;
  for (int number = 2; !taken.insert(name).second; ++number)
    name = absl::StrCat(stem, "-", number);
  return name;
}

// Returns a warning if the run samples only a few of many files, or "".
std::string NarrowSampleWarning(const RunConfig& config) {
  constexpr uint64_t kFilesOfAFairSample = 32;
  if (config.data.text == nullptr) return "";
  const TextRecipe& recipe = config.data.text->recipe;
  uint64_t files = 0;
  for (const RecipeSource& source : recipe.sources)
    files += source.files.size();
  const uint64_t touched = FilesTouched(
      recipe, *config.data.files, config.train.tokens / config.train.seq_len);
  if (touched >= kFilesOfAFairSample || 2 * touched >= files) return "";
  return absl::StrCat("the run will read about ", touched, " of the text's ",
                      files,
                      " files, apart from a little of those that are open at "
                      "its end. If they differ in kind, raise --tokens, or add "
                      "data.mixture to the file, which weights each --text");
}

class FirstRunFile {
 public:
  explicit FirstRunFile(const Invocation& invocation)
      : flags_(invocation), path_(invocation.positional[1]) {}

  absl::Status Write() {
    absl::Cleanup remove_weights = [this] {
      if (!model_.initial_file.empty())
        fs_->Remove(model_.initial_file).IgnoreError();
    };
    ASSIGN_OR_RETURN(LoadedRun run, Draft());
    RETURN_IF_ERROR(WriteFileAtomic(SharedFileSystem(), path_, Text()));
    std::move(remove_weights).Cancel();
    WarnOfGuesses(run.warnings);
    if (const std::string narrow = NarrowSampleWarning(run.config);
        !narrow.empty())
      run.warnings.push_back(absl::StrCat(path_, ": warning: ", narrow));
    return PrintInitSummary(path_, run, sizes_, model_.on_hub);
  }

  absl::StatusOr<LoadedRun> Draft() {
    TextMemo memo;
    uint64_t seed = RunConfig().seed;
    ASSIGN_OR_RETURN(input_, ReadNumberFlags(flags_, seed));
    ASSIGN_OR_RETURN(model_, ReadInitModel(fs_, flags_, path_, seed));
    input_.pretrained = model_.pretrained;
    input_.positions = model_.positions;
    // The first draft measures the model and the text, however short that is.
    SizingInput draft = input_;
    if (draft.seq_len == 0)
      draft.positions = std::min(draft.positions, kShortestSequence);
    sizes_ = SizeRun(draft);
    ASSIGN_OR_RETURN(LoadedRun run, Check());
    RETURN_IF_ERROR(Resize(run));
    // The estimate of the text depends a little on the sizes.
    if (input_.tokens == 0) RETURN_IF_ERROR(Resize(run));
    if (model_.python) return run;
    // The file shows the defaults that are most worth tuning.
    chosen_ = run.config.train;
    return Check();
  }

 private:
  // A run file's paths are relative to the file.
  std::string PathInFile(const std::string& value, bool is_text = false) const {
    const bool local =
        is_text ? !absl::StrContains(value, "://") : fs_->Exists(value);
    std::error_code ignored;
    return QuoteText(local && DirName(path_) != "."
                         ? std::filesystem::absolute(value, ignored).string()
                         : value);
  }

  // Sizes the run for the model and text of `run`, and brings `run` up to date.
  absl::Status Resize(LoadedRun& run) {
    const std::string before = Text();
    ASSIGN_OR_RETURN(const SizingInput model, SizingInputOf(run.config));
    input_.parameters = model.parameters;
    input_.idle_parameters = model.idle_parameters;
    input_.text_tokens = TokensOfText(run.config);
    if (input_.epochs > 0 && input_.text_tokens == 0)
      return absl::InvalidArgumentError(
          "--epochs needs a --text whose size is known; give --tokens instead");
    sizes_ = SizeRun(input_);
    if (Text() == before) return absl::OkStatus();
    ASSIGN_OR_RETURN(run, Check());
    return absl::OkStatus();
  }

  void WarnOfGuesses(std::vector<std::string>& warnings) const {
    const auto warn = [&](const char* text) {
      warnings.push_back(absl::StrCat(path_, ": warning: ", text));
    };
    if (input_.tokens == 0 && input_.text_tokens == 0)
      warn(
          "train.tokens is a guess, since the data's size is unknown; set it "
          "to at most three passes (--tokens)");
    if (model_.python && input_.batch_tokens == 0)
      warn(
          "train.batch_tokens is a guess; set it to what one step of your loop "
          "counts (--batch-tokens)");
    if (!model_.python && !flags_.Has("text") && !flags_.Has("eval-text"))
      warn("the run has no validation; set eval.text (--eval-text)");
  }

  absl::StatusOr<LoadedRun> Check() const {
    auto run = ParseRunConfig(fs_, path_, Text());
    RETURN_IF_ERROR(WithContext(run.status(), "nothing was written"));
    return run;
  }

  void AddTexts(std::string& file, const char* flag) const {
    const std::vector<std::string> paths = flags_.GetAll(flag);
    AddSetting(file, "  text:",
               paths.size() > 1
                   ? "The texts are read as one, unless data.mixture weights "
                     "them by name."
                   : "");
    std::set<std::string> names;
    for (const std::string& path : paths) {
      if (paths.size() > 1)
        AddSetting(file, "  - name: " + QuoteText(NameOfText(path, names)));
      AddText(file, path);
    }
  }

  void AddText(std::string& file, const std::string& path) const {
    AddSetting(file, "    path: " + PathInFile(path, /*is_text=*/true));
    for (const char* key :
         {"field", "subset", "split", "documents", "encoding"}) {
      if (flags_.Has(key))
        AddSetting(file,
                   absl::StrCat("    ", key, ": ", QuoteText(flags_.Get(key))));
    }
    if (flags_.Has("skip-bad")) AddSetting(file, "    skip_bad: true");
  }

  void AddTraining(std::string& file) const {
    AddSetting(file, "train:");
    AddSetting(file, absl::StrCat("  tokens: ", sizes_.tokens),
               "All workers together train on so many.");
    AddSetting(file, absl::StrCat("  batch_tokens: ", sizes_.batch_tokens),
               absl::StrCat("Each worker takes ", sizes_.steps,
                            " steps of this size."));
    if (model_.python) {
      file +=
          "# The outer step multiplies your loop's rate: see "
          "docs/algorithm.md#the-inner-rate\n";
    }
    if (!chosen_.has_value()) return;
    AddSetting(
        file, absl::StrCat("  precision: ", PrecisionName(chosen_->precision)),
        sizes_.needs_gpus
            ? "A run of this size needs GPUs. A device without bf16 uses "
              "fp32 by itself."
            : "A run of this size works on CPUs. On GPUs, bf16 is faster.");
    AddSetting(
        file, absl::StrFormat("  optimizer: {lr: %.1e}", chosen_->lr),
        input_.pretrained
            ? absl::StrFormat(
                  "AdamW's rate is low, to limit forgetting. With the outer "
                  "step, it is about %.1e in one process.",
                  sizes_.rate)
            : "Muon's rate suits this model, length and batch.");
  }

  void AddSites(std::string& file) const {
    if (flags_.Get("bits") == "2")
      AddSetting(file, "sync: {up: int2, down: int2}");
    if (flags_.Has("text")) {
      AddSetting(file, absl::StrCat("join: {expected: ", input_.workers, "}"),
                 "The run starts with the first worker, and its settings suit "
                 "this many.");
    } else {
      AddSetting(
          file, absl::StrCat("join: {wait_for: ", input_.workers, "}"),
          "Each site has its own data, so every round waits for all of them.");
    }
    std::vector<std::string> hosts = flags_.GetAll("host");
    if (hosts.empty()) {
      file +=
          "# For workers on other machines, add security: {hosts: "
          "[NAME_OF_THIS_MACHINE]}\n";
      return;
    }
    for (std::string& host : hosts) host = QuoteText(host);
    AddSetting(file, "security: {hosts: [" + absl::StrJoin(hosts, ", ") + "]}",
               hosts.size() == 1 ? "Workers connect to port 7600 of this host."
                                 : "Workers connect to port 7600. Invitations "
                                   "name the first host.");
  }

  void AddModel(std::string& file) const {
    if (model_.initial_file.empty()) {
      AddSetting(file,
                 input_.pretrained
                     ? "model: {from: " + PathInFile(flags_.Get("model")) + "}"
                     : model_.shape);
      return;
    }
    const std::string name =
        std::filesystem::path(model_.initial_file).filename();
    AddSetting(file,
               "model: {from: " + QuoteText(name) + ", trainer: transformers}",
               absl::StrCat("The file has the architecture of ",
                            QuoteText(flags_.Get("model")), ", with ",
                            input_.pretrained ? "its" : "random", " weights."));
  }

  std::string Text() const {
    std::string file;
    const std::string name =
        flags_.Has("name") ? QuoteText(flags_.Get("name")) : "mine";
    const std::string seed =
        flags_.Has("seed") ? absl::StrCat(", seed: ", model_.seed) : "";
    AddSetting(file, "run: {name: " + name + seed + "}",
               "`dilococtl config print` shows every other key.");
    AddModel(file);
    if (!model_.python || flags_.Has("tokenizer")) AddSetting(file, "data:");
    if (!model_.python)
      AddSetting(file, absl::StrCat("  seq_len: ", sizes_.seq_len),
                 "The model trains on this much context. It is fixed once the "
                 "run starts.");
    if (const std::string& name = model_.tokenizer_name;
        !name.empty() && name != kBytesTokenizer) {
      AddSetting(file, "  tokenizer: " + PathInFile(name));
    } else if (!input_.pretrained) {
      AddSetting(file, "  tokenizer: none", "Each byte is a token.");
    }
    if (!model_.python && flags_.Get("documents") == "paragraphs")
      AddSetting(file, "  plain_text: paragraphs");
    if (flags_.Has("text")) AddTexts(file, "text");
    AddTraining(file);
    if (flags_.Has("eval-text")) {
      AddSetting(file, "eval:",
                 "Every site gets this text, and must keep it out of its own.");
      AddTexts(file, "eval-text");
    }
    AddSites(file);
    return file;
  }

  FileSystem* const fs_ = FileSystem::Posix();
  const Invocation& flags_;
  const std::string path_;
  SizingInput input_;
  RunSizes sizes_;
  InitModel model_;
  // What the run resolves to; absent until the sizes are final.
  std::optional<TrainSettings> chosen_;
};

}  // namespace

std::vector<FlagSpec> InitFlags() {
  return {
      {"model", "MODEL",
       "a hub name, directory or .safetensors; tiny (default), small"},
      {"from-scratch", "",
       "pretrain MODEL's shape, which may be a lone config.json"},
      {"trainer", "NAME",
       "built-in or transformers (default: built-in, if it has MODEL)"},
      {"trust-remote-code", "", "run the Python code in MODEL's directory"},
      {"tokenizer", "PATH",
       "a file or hub name (default: the model's, or bytes)"},
      {"text", "PATH",
       "hf://datasets/..., a file, directory or pattern; repeatable",
       /*repeatable=*/true},
      {"eval-text", "PATH",
       "without --text: a validation text, which every site gets"},
      {"field", "NAME", "the field or column with the text (default: text)"},
      {"subset", "NAME", "the dataset's subset (default: its default)"},
      {"split", "NAME", "the dataset's split, or all (default: train)"},
      {"documents", "KIND", "split plain text into paragraphs, lines or files"},
      {"encoding", "NAME", "the encoding of text files (default: UTF-8)"},
      {"skip-bad", "", "skip malformed records"},
      {"tokens", "N", "the run's length (default: up to three passes)"},
      {"epochs", "N", "the run's length in passes over --text"},
      {"workers", "N", "the number of sites (default: 2)"},
      {"seq-len", "N", "tokens in a sequence (default: up to 2048)"},
      {"batch-tokens", "N",
       "tokens in one worker's step (default: by the run's length)"},
      {"bits", "N", "bits for each value of a sync: 4 (default) or 2"},
      {"host", "NAME", "this machine's name or address for workers; repeatable",
       /*repeatable=*/true},
      {"seed", "N", "the seed of random weights and data order (default: 1)"},
      {"name", "NAME", "the run's name (default: mine)"}};
}

absl::StatusOr<LoadedRun> DraftFirstRun(const Invocation& invocation) {
  return FirstRunFile(invocation).Draft();
}

absl::Status WriteFirstRunFile(const Invocation& invocation) {
  FileSystem* const fs = FileSystem::Posix();
  const std::string& path = invocation.positional[1];
  if (fs->Exists(path)) {
    return absl::AlreadyExistsError(
        absl::StrCat(path, " exists; give the name of a new file"));
  }
  const auto given = [&](const FlagSpec& flag) {
    return invocation.Has(flag.name);
  };
  if (std::ranges::none_of(InitFlags(), given)) return InitForShards(path);
  RETURN_IF_ERROR(CheckInitFlags(invocation));
  if (const std::string state = JoinPath(DirName(path), RunConfig().state.dir);
      !IsVacant(fs, state)) {
    return absl::AlreadyExistsError(
        state +
        " is left from another run; use a new directory, or move it away");
  }
  return FirstRunFile(invocation).Write();
}

}  // namespace diloco
