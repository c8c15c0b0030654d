#include "coordinator/cli/config_init.h"

#include <algorithm>
#include <bit>
#include <cmath>
#include <cstdio>
#include <filesystem>

#include "absl/strings/str_format.h"
#include "absl/strings/str_replace.h"
#include "common/base/status_macros.h"
#include "common/corpus/run_text.h"
#include "common/hub/hub.h"
#include "common/model/hf_directory.h"
#include "common/model/shapes.h"
#include "coordinator/cli/change_settings.h"
#include "coordinator/cli/example_run.h"
#include "coordinator/config/config.h"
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
  RETURN_IF_ERROR(WriteFileAtomic(fs, path, text));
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

class FirstRunFile {
 public:
  explicit FirstRunFile(const Invocation& invocation)
      : flags_(invocation), path_(invocation.positional[1]) {}

  absl::Status Write() {
    if (flags_.Has("tokens")) {
      const auto no_steps = []() -> absl::StatusOr<uint64_t> {
        return absl::InvalidArgumentError(
            "config init needs --tokens in tokens, such as 300k");
      };
      ASSIGN_OR_RETURN(tokens_, TokensOfFlag(flags_, "tokens", no_steps));
    }
    RETURN_IF_ERROR(ReadModel());
    ChooseBatch();
    ASSIGN_OR_RETURN(LoadedRun run, Check());
    if (run.config.data.text != nullptr && AdaptToText(*run.config.data.text)) {
      ASSIGN_OR_RETURN(run, Check());
    }
    RETURN_IF_ERROR(WriteFileAtomic(fs_, path_, Text()));
    for (const std::string& warning : run.warnings)
      absl::FPrintF(stderr, "%s\n", warning);
    const double passes = PassesOverCorpus(run.config);
    absl::PrintF(
        "%s: %d tokens, %s. Start the run with:\n  diloco-coordinator --config "
        "%s\n",
        path_, tokens_,
        passes > 0 ? absl::StrFormat("about %.3g times the text", passes)
                   : "of each site's own text",
        path_);
    return absl::OkStatus();
  }

 private:
  // A run file's paths are relative to the file.
  std::string PathOfFlag(const char* flag) const {
    const std::string value = flags_.Get(flag);
    const bool local = flag == std::string("text")
                           ? !absl::StrContains(value, "://")
                           : fs_->Exists(value);
    std::error_code ignored;
    return QuoteText(local && DirName(path_) != "."
                         ? std::filesystem::absolute(value, ignored).string()
                         : value);
  }

  absl::Status ReadModel() {
    std::string model = flags_.Has("model") ? flags_.Get("model") : "tiny";
    shape_ = FindShape(model);
    if (shape_ == nullptr) {
      if (const auto name = HubNameUnlessLocal(fs_, model)) {
        ASSIGN_OR_RETURN(model,
                         FetchHubSnapshot(fs_, *name, HubNeed::kWeightsLater));
      } else if (!fs_->List(model).ok()) {
        return absl::InvalidArgumentError(
            "--model " + model +
            ": expected a hub name, a model's directory, tiny or small");
      }
      ASSIGN_OR_RETURN(const ModelConfig config, ReadHfConfig(fs_, model));
      ASSIGN_OR_RETURN(const Layout layout,
                       BuildLayout(ModelTensors(config), 1));
      parameters_ = static_cast<double>(layout.parameters);
      positions_ = config.max_positions;
    }
    std::string tokenizer = shape_ == nullptr ? model : kBytesTokenizer;
    if (flags_.Has("tokenizer")) {
      ASSIGN_OR_RETURN(tokenizer,
                       LocateTokenizer(fs_, flags_.Get("tokenizer")));
    }
    ASSIGN_OR_RETURN(tokenizer_, OpenTokenizer(fs_, tokenizer));
    return absl::OkStatus();
  }

  // Aims at about 1,000 steps for each of two workers. Eight sequences let a
  // site use eight GPUs.
  void ChooseBatch() {
    const uint64_t largest = parameters_ < 20e6 ? 32 << 10 : 256 << 10;
    batch_ =
        std::bit_floor(std::clamp<uint64_t>(tokens_ / 2000, 1024, largest));
    seq_len_ =
        std::bit_floor(std::min<uint64_t>({batch_ / 8, positions_, 2048}));
    interval_ = std::clamp<uint64_t>(tokens_ / (2 * batch_) / 20, 5,
                                     shape_ != nullptr ? 25 : 30);
  }

  // Returns whether the text needs other options than those that were tried.
  bool AdaptToText(const RunText& text) {
    if (text.traits.empty()) return false;
    const TextSpec& tried = text.recipe.sources[0].spec;
    reading_ = ChooseReading({tried, ""}, text.traits[0], *tokenizer_);
    return reading_ != tried;
  }

  absl::StatusOr<LoadedRun> Check() const {
    auto run = ParseRunConfig(fs_, path_, Text());
    RETURN_IF_ERROR(WithContext(run.status(), "nothing was written"));
    return run;
  }

  void AddText(std::string& file) const {
    AddSetting(file, "  text:\n    path: " + PathOfFlag("text"));
    for (const char* key : {"field", "subset", "documents", "encoding"}) {
      if (flags_.Has(key))
        AddSetting(file,
                   absl::StrCat("    ", key, ": ", QuoteText(flags_.Get(key))));
    }
    if (flags_.Has("skip-bad")) AddSetting(file, "    skip_bad: true");
    if (reading_.documents == "files" && !flags_.Has("documents"))
      AddSetting(file, "    documents: files",
                 "Many small files are articles. `paragraphs` splits them at "
                 "blank lines.");
    if (!tokenizer_->prefix().empty() && tokenizer_->bos_id().has_value())
      AddSetting(file, "    bos: true",
                 "The tokenizer starts every prompt with this token.");
    if (reading_.special_tokens)
      AddSetting(file, "    special_tokens: true",
                 "The text has chat markers.");
    if (const std::string end = ChooseReading({}, {}, *tokenizer_).separator;
        !end.empty()) {
      AddSetting(file, "    separator: " + QuoteText(end),
                 "This token ends a document, where the tokenizer's own "
                 "may end a turn.");
    }
  }

  void AddTraining(std::string& file) const {
    AddSetting(file, "train:");
    AddSetting(file, absl::StrCat("  tokens: ", tokens_),
               "All workers together train on so many.");
    AddSetting(file, absl::StrCat("  batch_tokens: ", batch_),
               absl::StrCat("Each of two workers takes ",
                            tokens_ / (2 * batch_), " steps of this size."));
    if (parameters_ * static_cast<double>(tokens_) >= 1e15) {
      AddSetting(
          file, "  precision: bf16",
          "A run of this size needs GPUs. Those before Ampere need fp32.");
    } else {
      AddSetting(file, "  precision: fp32",
                 "A run of this size works on CPUs. On GPUs, bf16 is faster.");
    }
    if (shape_ != nullptr) {
      AddSetting(file, "  optimizer: {name: muon, lr: 2.0e-3}",
                 "From random weights, Muon needs fewer tokens than AdamW.");
    } else {
      const double rate = 2e-4 * std::min(1.0, std::sqrt(135e6 / parameters_)) *
                          (parameters_ >= 20e6 && batch_ < 32 << 10 ? 0.25 : 1);
      AddSetting(file,
                 absl::StrFormat("  optimizer: {name: adamw, lr: %.1e}", rate),
                 "A low rate limits forgetting. This rule of thumb falls for "
                 "large models and small batches.");
    }
    AddSetting(file,
               absl::StrCat("  schedule: {warmup_tokens: ",
                            std::min(tokens_ / 20, 400 * batch_), "}"),
               "The optimiser starts without a state.");
  }

  std::string Text() const {
    std::string file;
    AddSetting(file, "run: {name: mine, seed: 1}",
               "`dilococtl config print` shows every other key.");
    AddSetting(file, shape_ == nullptr
                         ? "model: {from: " + PathOfFlag("model") + "}"
                         : absl::StrFormat(
                               "model: {layers: %d, hidden: %d, heads: %d, "
                               "ffn: %d, vocab: %d, tied: true}",
                               shape_->layers, shape_->hidden, shape_->heads,
                               shape_->ffn, tokenizer_->size()));
    AddSetting(file, absl::StrCat("data:\n  seq_len: ", seq_len_));
    if (flags_.Has("tokenizer") && flags_.Get("tokenizer") != kBytesTokenizer) {
      AddSetting(file, "  tokenizer: " + PathOfFlag("tokenizer"));
    } else if (shape_ != nullptr) {
      AddSetting(file, "  tokenizer: none", "Each byte is a token.");
    }
    if (flags_.Has("text")) AddText(file);
    AddTraining(file);
    AddSetting(file,
               absl::StrCat("sync: {preset: spectral, transfer: fast, "
                            "interval: auto, overlap: auto",
                            flags_.Has("text") ? ", steps: by_speed}" : "}"),
               flags_.Has("text")
                   ? "Rounds grow until training hides the sync, and slower "
                     "sites take fewer steps."
                   : "Rounds grow until training hides the sync. Equal steps "
                     "let each site's text count.");
    if (flags_.Has("text"))
      AddSetting(
          file,
          absl::StrCat("eval: {tokens: ",
                       std::min<uint64_t>(interval_ * batch_ / 2, 256 << 10),
                       "}"),
          "No worker trains on the validation documents.");
    AddSetting(file, "join: {expected: 2}",
               "The run starts with the first worker, and its settings suit "
               "this many.");
    AddSetting(file, "guard: {health: pause}");
    if (flags_.Has("host")) {
      AddSetting(file,
                 "security: {tls: auto, hosts: [" +
                     QuoteText(flags_.Get("host")) + "]}",
                 "Workers connect to port 7600 of this host.");
    } else {
      AddSetting(
          file, "security: {tls: auto}",
          "For workers on other machines, add hosts: [NAME_OF_THIS_MACHINE]");
    }
    return file;
  }

  FileSystem* const fs_ = FileSystem::Posix();
  const Invocation& flags_;
  const std::string path_;
  uint64_t tokens_ = 4'000'000;
  const ModelShape* shape_ = nullptr;  // Null for a pretrained model.
  double parameters_ = 0;              // Of a pretrained model.
  uint64_t positions_ = 512;
  std::unique_ptr<Tokenizer> tokenizer_;
  uint64_t batch_ = 0;
  uint64_t seq_len_ = 0;
  uint64_t interval_ = 0;
  TextSpec reading_;
};

}  // namespace

std::vector<FlagSpec> InitFlags() {
  return {
      {"model", "MODEL", "a hub name, a directory, tiny (default) or small"},
      {"tokenizer", "PATH",
       "for tiny and small: a file or hub name (default: bytes)"},
      {"text", "PATH", "hf://datasets/..., a file, a directory or a pattern"},
      {"field", "NAME", "the field or column with the text (default: text)"},
      {"subset", "NAME", "the dataset's subset (default: its default)"},
      {"documents", "KIND", "in plain text: paragraphs, lines or files"},
      {"encoding", "NAME", "the encoding of text files (default: UTF-8)"},
      {"skip-bad", "", "skip malformed records"},
      {"tokens", "N", "the run's length (default: 4M)"},
      {"host", "NAME",
       "the name or address by which workers reach this machine"}};
}

absl::Status WriteFirstRunFile(const Invocation& invocation) {
  FileSystem* const fs = FileSystem::Posix();
  const std::string& path = invocation.positional[1];
  if (fs->Exists(path)) {
    return absl::AlreadyExistsError(
        absl::StrCat(path, " exists; give the name of a new file"));
  }
  for (const char* flag :
       {"field", "subset", "documents", "encoding", "skip-bad"}) {
    if (invocation.Has(flag) && !invocation.Has("text"))
      return absl::InvalidArgumentError(
          absl::StrCat("--", flag, " needs --text"));
  }
  const auto given = [&](const FlagSpec& flag) {
    return invocation.Has(flag.name);
  };
  return std::ranges::any_of(InitFlags(), given)
             ? FirstRunFile(invocation).Write()
             : InitForShards(path);
}

}  // namespace diloco
