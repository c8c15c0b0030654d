#include "worker/data/private_text.h"

#include <filesystem>

#include "absl/cleanup/cleanup.h"
#include "common/base/clock.h"
#include "common/base/logging.h"
#include "common/base/resources.h"
#include "common/base/status_macros.h"
#include "common/base/utf8.h"
#include "common/io/remove_tree.h"
#include "common/text/dataset_directory.h"
#include "common/text/text_inputs.h"
#include "common/text/tokenize.h"

namespace diloco {
namespace {

// Returns a name that changes with everything that decides the shard's bytes.
absl::StatusOr<std::string> NameOfResult(FileSystem* fs, const TextSpec& spec,
                                         const TokenizeOptions& options,
                                         const TokenizerFiles& tokenizer) {
  TextRecipe all;
  all.tokenizer = FingerprintOf(tokenizer);
  all.held_out = options.held_out;
  all.sources.emplace_back().spec = spec;
  all.sources[0].spec.path.clear();
  std::string identity = RecipeToJson(all);
  for (const std::string& path : options.in) {
    identity += path;
    if (IsHubUrl(path)) continue;
    ASSIGN_OR_RETURN(const auto file, fs->OpenForRead(path));
    ASSIGN_OR_RETURN(const Digest samples, SampleDigest(*file, /*count=*/8));
    std::error_code ignored;
    absl::StrAppend(&identity, " ", file->Size().value_or(0), " ",
                    std::filesystem::last_write_time(path, ignored)
                        .time_since_epoch()
                        .count(),
                    samples.ToBytes());
  }
  return Sha256(identity).ToHex().substr(0, 16);
}

}  // namespace

absl::StatusOr<std::string> TokenizePrivateText(FileSystem* fs, NamedText text,
                                                const TextInputs& inputs,
                                                const std::string& dir) {
  RETURN_IF_ERROR(fs->CreateDirs(dir));
  if (ResolvedPath(dir).starts_with(ResolvedPath(text.path) + "/"))
    return absl::InvalidArgumentError(text.path +
                                      " contains the scratch directory; move "
                                      "the text into a directory of its own");
  const absl::Cleanup download = DeleteLastDatasetFile;
  TextSpec& spec = text.spec;
  TokenizeOptions options;
  if (inputs.recipe.has_value()) {
    const TextSpec& of_run = inputs.recipe->sources[0].spec;
    if (spec.separator.empty()) spec.separator = of_run.separator;
    if (spec.bos == "auto") spec.bos = of_run.bos;
    spec.special_tokens |= of_run.special_tokens;
    options.held_out = inputs.recipe->held_out;
  }
  options.on_note = [](const std::string& note) {
    DILOCO_LOG(INFO) << Printable(WithTextKeys(note));
  };
  ASSIGN_OR_RETURN(
      options.in,
      FindTextInputs(fs, text.path, TextOptionsOf(spec), options.on_note));
  ASSIGN_OR_RETURN(const std::string name,
                   NameOfResult(fs, spec, options, inputs.tokenizer));
  options.out = JoinPath(dir, name);
  std::string shard = JoinPath(options.out, "train-0.bin");
  if (fs->Exists(JoinPath(options.out, kManifestName))) return shard;

  ASSIGN_OR_RETURN(const std::vector<std::string> earlier, fs->List(dir));
  for (const std::string& other : earlier) {
    if (other != name && other.size() == name.size())
      RemoveTree(fs, JoinPath(dir, other));
  }
  RETURN_IF_ERROR(fs->CreateDirs(JoinPath(options.out, "tokenizer")));
  for (const auto& [file, content] : inputs.tokenizer)
    RETURN_IF_ERROR(WriteFileAtomic(
        fs, JoinPath(options.out, "tokenizer/" + file), content));
  ASSIGN_OR_RETURN(const auto tokenizer,
                   OpenTokenizerFiles(inputs.tokenizer, spec.special_tokens));
  options.token_ids = HoldsTokenIds(fs, options.in[0], TextOptionsOf(spec));
  RETURN_IF_ERROR(ApplyTextSpec(spec, inputs.tokenizer, *tokenizer, options));
  if (!inputs.tokenizer.empty())
    options.tokenizer_file = JoinPath(options.out, "tokenizer");
  options.threads = UsableCpus();
  options.on_progress =
      [next = Instant()](const TokenizeOptions::Progress& done) mutable {
        if (Clock::Real()->Now() < next) return;
        next = Clock::Real()->Now() + absl::Seconds(10);
        DILOCO_LOG(INFO) << "tokenizing bytes=" << done.read
                         << " of=" << done.all << " tokens=" << done.tokens;
      };
  RETURN_IF_ERROR(Tokenize(fs, *tokenizer, options).status());
  return shard;
}

}  // namespace diloco
