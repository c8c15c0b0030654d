#include <algorithm>
#include <set>

#include "common/base/status_macros.h"
#include "common/corpus/run_text.h"
#include "common/data/npy_shard.h"
#include "common/hub/hub_dataset.h"
#include "common/text/dataset_directory.h"
#include "coordinator/config/run_inputs.h"
#include "coordinator/config/section_checks.h"

namespace diloco {
namespace {

constexpr char kTextKey[] = "data.text";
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
  constexpr int64_t kByteIds = 256;
  const RunConfig& config = file.config;
  ASSIGN_OR_RETURN(TokenizerFiles files,
                   ReadTokenizerFiles(file.fs, ExportFilesOf(file.fs, config)));
  if (files.empty() && config.model.vocab != kByteIds) {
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

absl::Status ResolveText(const RunFile& file, const std::string& state_dir) {
  RunConfig& config = file.config;
  RunConfig::Eval& eval = config.eval;
  RunTextRequest request;
  ASSIGN_OR_RETURN(request.tokenizer, TokenizerOfRun(file));
  request.texts = config.data.texts;
  request.scale = {config.train.tokens,
                   config.train.batch_tokens * config.sync.interval,
                   config.train.seq_len};
  request.seed = config.seed;
  request.vocab = config.model.vocab;
  const bool validates = file.extras.eval_shard.empty();
  if (validates && eval.every > 0)
    request.validation_tokens =
        eval.tokens == 0 ? kUsualValidationTokens
                         : std::min(eval.tokens, kMostValidationTokens);
  request.saved = SavedTextDir(state_dir);
  std::set<std::string> notes;
  request.note = [&](const std::string& note) {
    if (!note.starts_with("reading ") && notes.insert(note).second)
      file.Warn(kTextKey, WithTextKeys(note));
  };
  ASSIGN_OR_RETURN(RunText made, MakeRunText(file.fs, request));
  const auto text = std::make_shared<const RunText>(std::move(made));
  for (const std::string& dir : {state_dir, config.state.dir})
    RETURN_IF_ERROR(CheckIsOutside(*text, dir));
  if (const absl::Status read = CheckLocalText(file.fs, *text); !read.ok())
    file.Warn(kTextKey, read.message());
  if (config.data.masked &&
      std::ranges::any_of(text->traits, &TextTraits::HasSeparatorsInside))
    return absl::InvalidArgumentError(
        "most documents have their separator inside, where masked packing "
        "would cut them; set another `separator`");
  config.data.text = text;
  config.data.files = std::make_shared<const std::vector<DataFile>>(
      PiecesAsFiles(text->recipe, config.train.seq_len));
  if (config.data.masked && config.data.eos_id < 0)
    config.data.eos_id = text->recipe.eos_id;
  if (validates && TokensOfNpyShard(text->validation) > config.train.seq_len) {
    eval.shard =
        ContentFile{"", Sha256(text->validation), {text, &text->validation}};
    eval.shard_ids = TokensOfNpyShard(text->validation);
    config.data.bytes_per_token = text->recipe.bytes_per_token;
  } else if (request.validation_tokens > 0) {
    file.Warn(kTextKey,
              "has too few different documents to hold some out for "
              "validation; in plain text, blank lines separate documents, or "
              "set `documents: lines` before the run's first start");
  }
  return absl::OkStatus();
}

}  // namespace

absl::Status CheckText(const RunFile& file, const std::string& state_dir) {
  if (file.config.data.texts.empty() || file.config.model.named_tensors)
    return absl::OkStatus();
  CheckTextSettings(file);
  file.config.data.leased = true;
  if (!file.errors.empty()) return absl::OkStatus();
  const absl::Status resolved = ResolveText(file, state_dir);
  if (!resolved.ok()) file.Error(kTextKey, WithTextKeys(resolved.message()));
  if (!absl::IsDeadlineExceeded(resolved) && !absl::IsCancelled(resolved))
    return absl::OkStatus();
  return {resolved.code(), file.errors.ToStatus().message()};
}

}  // namespace diloco
