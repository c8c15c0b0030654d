#include <algorithm>
#include <set>

#include "common/base/status_macros.h"
#include "common/corpus/run_text.h"
#include "common/data/npy_shard.h"
#include "common/hub/hub_dataset.h"
#include "common/model/byte_tokenizer.h"
#include "common/text/dataset_directory.h"
#include "coordinator/config/run_inputs.h"
#include "coordinator/config/section_checks.h"

namespace diloco {
namespace {

constexpr char kTextKey[] = "data.text";
constexpr char kEvalTextKey[] = "eval.text";
constexpr uint64_t kUsualValidationTokens = 256'000;
constexpr uint64_t kMostValidationTokens = 16'000'000;

void CheckTextSettings(const RunFile& file) {
  const RunConfig& config = file.config;
  if (!file.extras.manifest.empty())
    file.Error(kTextKey, "cannot be combined with data.manifest; keep one");
  if (file.table.IsSet("data.assignment") && !config.data.leased)
    file.Error("data.assignment",
               "data.text is always leased; remove this key");
  const std::string state =
      JoinPath(ResolvedPath(DirName(config.state.dir)), "x");
  for (const NamedText& text : config.data.texts) {
    if (!IsHubUrl(text.path) &&
        state.starts_with(ResolvedPath(text.path) + "/"))
      file.Error(kTextKey,
                 text.path +
                     " contains state.dir, which workers must not read; move "
                     "the text into a directory of its own");
  }
}

absl::StatusOr<TokenizerFiles> TokenizerOfRun(const RunFile& file) {
  const RunConfig& config = file.config;
  ASSIGN_OR_RETURN(TokenizerFiles files,
                   ReadTokenizerFiles(file.fs, ExportFilesOf(file.fs, config)));
  if (files.empty() && config.model.vocab != kByteVocab) {
    return absl::InvalidArgumentError(
        "needs data.tokenizer, or a model.vocab of 256 to train on bytes");
  }
  return files;
}

// A pattern can match the keys in a state directory.
absl::Status CheckIsOutside(const RunText& text, const std::string& state_dir) {
  const std::string state = ResolvedPath(state_dir) + "/";
  for (size_t i = 0; i < text.roots.size(); ++i) {
    const std::string root = ResolvedPath(text.roots[i]);
    for (const RecipeFile& listed : text.present[i].files) {
      if (JoinPath(root, listed.name).starts_with(state))
        return absl::InvalidArgumentError(
            listed.name + " is in state.dir, which workers must not read");
    }
  }
  return absl::OkStatus();
}

uint64_t ValidationTokens(const RunConfig::Eval& eval) {
  return eval.tokens == 0 ? kUsualValidationTokens
                          : std::min(eval.tokens, kMostValidationTokens);
}

// Completes `request` from the run's settings. Warnings point at `key`.
absl::StatusOr<std::shared_ptr<const RunText>> MakeTextOfKey(
    const RunFile& file, const char* key, const std::string& state_dir,
    RunTextRequest request) {
  const RunConfig& config = file.config;
  ASSIGN_OR_RETURN(request.tokenizer, TokenizerOfRun(file));
  request.scale = {config.train.tokens,
                   config.train.batch_tokens * config.sync.interval,
                   config.train.seq_len};
  request.seed = config.seed;
  request.vocab = config.model.vocab;
  // A separator that the run chose might not be the file's end token.
  request.is_chosen = config.data.eos_id >= 0;
  for (NamedText& named : request.texts) {
    if (config.data.continuous && named.spec.documents == "auto")
      named.spec.documents = kContinuousText;
  }
  std::set<std::string> notes;
  request.note = [&](const std::string& note) {
    if (!note.starts_with("reading ") && notes.insert(note).second)
      file.Warn(key, WithTextKeys(note));
  };
  ASSIGN_OR_RETURN(RunText made, MakeRunText(file.fs, request));
  auto text = std::make_shared<const RunText>(std::move(made));
  for (const std::string& dir : {state_dir, config.state.dir})
    RETURN_IF_ERROR(CheckIsOutside(*text, dir));
  return text;
}

// Returns false if the text's validation shard is shorter than a sequence.
bool UseForValidation(const std::shared_ptr<const RunText>& text,
                      RunConfig& config) {
  if (TokensOfNpyShard(text->validation) <= config.train.seq_len) return false;
  config.eval.shard =
      ContentFile{"", Sha256(text->validation), {text, &text->validation}};
  config.eval.shard_ids = TokensOfNpyShard(text->validation);
  config.data.bytes_per_token = text->recipe.bytes_per_token;
  return true;
}

absl::Status ResolveEvalText(const RunFile& file,
                             const std::string& state_dir) {
  RunConfig::Eval& eval = file.config.eval;
  if (eval.texts.size() > 1 || !file.extras.eval_shard.empty())
    return absl::InvalidArgumentError(
        "expected one text and no eval.shard; eval.sets can add others");
  RunTextRequest request;
  request.texts = eval.texts;
  request.only_validation = true;
  request.validation_tokens = ValidationTokens(eval);
  request.saved = SavedEvalTextDir(state_dir);
  // A new validation text frames its documents as the training text does.
  request.saved_training = SavedTextDir(state_dir);
  const std::vector<NamedText>& training = file.config.data.texts;
  if (!training.empty() &&
      !file.fs->Exists(JoinPath(request.saved, kRecipeName))) {
    TextSpec& spec = request.texts[0].spec;
    if (spec.separator.empty()) spec.separator = training[0].spec.separator;
    if (spec.bos == "auto") spec.bos = training[0].spec.bos;
  }
  ASSIGN_OR_RETURN(eval.text,
                   MakeTextOfKey(file, kEvalTextKey, state_dir, request));
  if (!CheckLocalText(file.fs, *eval.text).ok())
    file.Warn(kEvalTextKey, "is missing or has changed; using the run's copy");
  if (UseForValidation(eval.text, file.config)) return absl::OkStatus();
  return absl::InvalidArgumentError(
      "gives less than one sequence; name a longer text, or raise eval.tokens");
}

absl::Status ResolveText(const RunFile& file, const std::string& state_dir) {
  RunConfig& config = file.config;
  RunTextRequest request;
  request.texts = config.data.texts;
  const bool validates =
      file.extras.eval_shard.empty() && config.eval.texts.empty();
  if (validates && config.eval.every > 0)
    request.validation_tokens = ValidationTokens(config.eval);
  if (config.eval.text != nullptr)
    request.held_out = config.eval.text->recipe.held_out;
  request.saved = SavedTextDir(state_dir);
  ASSIGN_OR_RETURN(const auto text,
                   MakeTextOfKey(file, kTextKey, state_dir, request));
  if (const absl::Status read = CheckLocalText(file.fs, *text); !read.ok())
    file.Warn(kTextKey, read.message());
  if (config.data.masked &&
      std::ranges::any_of(text->traits, &TextTraits::HasSeparatorsInside))
    return absl::InvalidArgumentError(
        "most documents have their separator inside, where masked packing "
        "would cut them; set another `separator`");
  const auto leaves_open = [](const NamedText& named) {
    return named.spec.documents == "auto";
  };
  if (!config.data.continuous && !file.table.IsSet("data.plain_text") &&
      std::ranges::any_of(config.data.texts, leaves_open) &&
      std::ranges::any_of(text->traits, &TextTraits::HasParagraphs)) {
    file.Warn(kTextKey,
              "every blank line ends a document. For books and code, give the "
              "text `documents: continuous` before its first use; otherwise, "
              "set data.plain_text to paragraphs");
  }
  config.data.text = text;
  config.data.files = std::make_shared<const std::vector<DataFile>>(
      PiecesAsFiles(text->recipe, config.train.seq_len));
  if (config.data.masked && config.data.eos_id < 0)
    config.data.eos_id = text->recipe.eos_id;
  if (validates && !UseForValidation(text, config) &&
      request.validation_tokens > 0) {
    file.Warn(kTextKey,
              "has too few different documents to hold some out for "
              "validation; name a longer text, or set eval.text");
  }
  return absl::OkStatus();
}

// Lists the error under `key`, and returns it only if it may be temporary.
absl::Status ListTextError(const RunFile& file, const char* key,
                           const absl::Status& resolved) {
  if (!resolved.ok()) file.Error(key, WithTextKeys(resolved.message()));
  if (!absl::IsDeadlineExceeded(resolved) && !absl::IsCancelled(resolved))
    return absl::OkStatus();
  return {resolved.code(), file.errors.ToStatus().message()};
}

}  // namespace

absl::Status CheckText(const RunFile& file, const std::string& state_dir) {
  if (!file.config.eval.texts.empty() && file.errors.empty())
    RETURN_IF_ERROR(
        ListTextError(file, kEvalTextKey, ResolveEvalText(file, state_dir)));
  if (file.config.data.texts.empty() || file.config.model.HasOwnLoop())
    return absl::OkStatus();
  CheckTextSettings(file);
  file.config.data.leased = true;
  if (!file.errors.empty()) return absl::OkStatus();
  return ListTextError(file, kTextKey, ResolveText(file, state_dir));
}

}  // namespace diloco
