#include "common/corpus/run_text.h"

#include <algorithm>
#include <set>
#include <tuple>
#include <utility>

#include "common/base/status_macros.h"
#include "common/corpus/validation.h"
#include "common/data/npy_shard.h"
#include "common/text/text_inputs.h"

namespace diloco {
namespace {

constexpr char kValidationName[] = "valid.npy";
// The first worker needs the same few pieces from the hub.
constexpr size_t kSampledOnHub = 3;
constexpr size_t kSampledOnDisk = 32;

// Returns whether the sources differ only in where their files lie.
bool HasMoved(const RecipeSource& before, RecipeSource now) {
  const auto identity = [](const RecipeFile& file) {
    return std::tie(file.name, file.bytes, file.sample);
  };
  now.spec.path = before.spec.path;
  return DecisiveOptions(now.spec) == DecisiveOptions(before.spec) &&
         now.hub == before.hub && now.directory == before.directory &&
         std::ranges::equal(now.files, before.files, {}, identity, identity);
}

class RecipeMaker {
 public:
  RecipeMaker(FileSystem* fs, const RunTextRequest& request)
      : fs_(fs), request_(request) {}

  absl::StatusOr<RunText> Make() {
    TextRecipe& recipe = text_.recipe;
    recipe.seed = request_.seed;
    recipe.tokenizer = FingerprintOf(request_.tokenizer);
    if (fs_->Exists(JoinPath(request_.saved, kRecipeName))) {
      ASSIGN_OR_RETURN(saved_, LoadRunText(fs_, request_.saved));
      if (saved_.recipe.tokenizer != recipe.tokenizer) saved_ = {};
    }
    for (const NamedText& named : request_.texts)
      RETURN_IF_ERROR(AddSource(named));
    // The shards of a kept source depend on what is held out.
    const bool keeps = fresh_.size() < recipe.sources.size();
    for (auto& [index, own_split] : fresh_)
      RETURN_IF_ERROR(
          Examine(index, own_split, keeps ? 0 : request_.validation_tokens));
    if (keeps) {
      separators_.insert(saved_.recipe.eos_id);
      recipe.held_out = saved_.recipe.held_out;
      recipe.bytes_per_token = saved_.recipe.bytes_per_token;
      text_.validation = saved_.validation;
    } else if (held_.ids.size() > request_.scale.seq_len) {
      recipe.held_out = held_.fingerprints;
      std::ranges::sort(recipe.held_out);
      recipe.bytes_per_token =
          held_.text_bytes / static_cast<double>(held_.ids.size());
      text_.validation = NpyShard(held_.ids);
    }
    recipe.eos_id = separators_.size() == 1 ? *separators_.begin() : -1;
    text_.sent_json = RecipeToJson(recipe);
    TextRecipe stored = recipe;
    for (RecipeSource& source : stored.sources) source.spec.skip_bad = false;
    text_.json = RecipeToJson(stored);
    if (text_.json == RecipeToJson(saved_.recipe)) text_.json = saved_.json;
    RETURN_IF_ERROR(ParseRecipe(text_.json).status());
    return std::move(text_);
  }

 private:
  void NoteNewFiles(const NamedText& named, const RecipeSource& pinned) {
    const auto now = FindTextInputs(fs_, named.path, TextOptionsOf(named.spec),
                                    [](const std::string&) {});
    if (!now.ok() || now->size() <= pinned.files.size()) return;
    request_.note(absl::StrCat(
        named.path, " has ", now->size(),
        " files, but the run and its forks keep to the ", pinned.files.size(),
        " of its first start; give new files an entry of their own in a fork"));
  }

  absl::Status AddSource(const NamedText& named) {
    std::vector<RecipeSource>& sources = text_.recipe.sources;
    const std::vector<RecipeSource>& known = saved_.recipe.sources;
    const auto options = [](const RecipeSource& source) {
      return DecisiveOptions(source.spec);
    };
    auto kept = std::ranges::find(known, DecisiveOptions(named.spec), options);
    ListedSource listed;
    if (kept == known.end()) {
      ASSIGN_OR_RETURN(listed,
                       ListSource(fs_, named, request_.scale, request_.note));
      if (request_.only_validation &&
          (!listed.validation.has_value() || !named.spec.split.empty()))
        listed.validation = listed.training;
      kept = std::ranges::find_if(known, [&](const RecipeSource& before) {
        return HasMoved(before, listed.training);
      });
    } else if (kept->hub.empty()) {
      NoteNewFiles(named, *kept);
    }
    if (kept == known.end())
      fresh_[sources.size()] = std::move(listed.validation);
    sources.push_back(kept == known.end() ? listed.training : *kept);
    sources.back().spec.name = named.spec.name;
    sources.back().spec.skip_bad = named.spec.skip_bad;
    if (std::ranges::count(sources, options(sources.back()), options) > 1) {
      return absl::InvalidArgumentError(
          named.spec.path + " is named twice; weight it with data.mixture");
    }
    text_.roots.push_back(RootOfSource(named.path, sources.back().directory));
    return absl::OkStatus();
  }

  // `source` is entry `index` of `recipe`, and `root` holds its local files.
  absl::StatusOr<SourceSample> Sample(TextRecipe& recipe, size_t index,
                                      const std::string& root,
                                      const SampleRequest& request) {
    RecipeSource& source = recipe.sources[index];
    std::vector<TextPiece> pieces = PiecesOf(recipe);
    std::erase_if(
        pieces, [&](const TextPiece& piece) { return piece.source != index; });
    std::stable_partition(
        pieces.begin(), pieces.end(), [&](const TextPiece& piece) {
          return piece.part == 0 || !source.files[piece.file].streams;
        });
    BlockCache cache;
    SourceReader reader(
        source, &cache, [&](uint32_t file, uint64_t offset, uint64_t bytes) {
          return ReadLocalSource(fs_, source, root, file, offset, bytes);
        });
    ASSIGN_OR_RETURN(
        const auto tokenizer,
        OpenTokenizerFiles(request_.tokenizer, source.spec.special_tokens));
    if (tokenizer->size() > request_.vocab) {
      return absl::InvalidArgumentError(absl::StrCat(
          "the tokenizer has ", tokenizer->size(),
          " tokens, but the model's vocabulary only ", request_.vocab));
    }
    EncodeOptions options;
    options.token_ids = source.token_ids = reader.HoldsIds(pieces[0].file);
    options.on_note = request_.note;
    RETURN_IF_ERROR(
        ApplyTextSpec(source.spec, request_.tokenizer, *tokenizer, options));
    DocumentEncoder encoder(*tokenizer, options);
    separators_.insert(encoder.separator().value_or(-1));
    return SampleSource(source, pieces, reader, encoder, request);
  }

  // Checks a new source, and takes its share of `tokens` for validation.
  absl::Status Examine(size_t index,
                       const std::optional<RecipeSource>& own_split,
                       uint64_t tokens) {
    RecipeSource& source = text_.recipe.sources[index];
    const std::string& root = text_.roots[index];
    const uint32_t seq_len = request_.scale.seq_len;
    SampleRequest request = {.seq_len = seq_len};
    if (tokens > 0)
      request = {tokens / fresh_.size() + 1, seq_len,
                 source.hub.empty() ? kSampledOnDisk : kSampledOnHub};
    if (tokens > 0 && own_split.has_value()) {
      TextRecipe apart;
      apart.sources = {*own_split};
      request.own_split = true;
      if (!source.hub.empty()) request.pieces = 1;
      ASSIGN_OR_RETURN(const SourceSample own, Sample(apart, 0, root, request));
      HoldOut(own);
      request = {.seq_len = seq_len};
    }
    ASSIGN_OR_RETURN(const SourceSample sample,
                     Sample(text_.recipe, index, root, request));
    HoldOut(sample);
    if (sample.read_all && sample.read_tokens - sample.ids.size() <= seq_len) {
      return absl::InvalidArgumentError(
          absl::StrCat(source.spec.path, " has only ", sample.read_tokens,
                       " tokens, too few for data.seq_len"));
    }
    constexpr double kIdsInAByte = 0.25;
    source.tokens_per_byte = sample.read_bytes == 0
                                 ? kIdsInAByte
                                 : static_cast<double>(sample.read_tokens) /
                                       static_cast<double>(sample.read_bytes);
    text_.has_records |= sample.has_records;
    text_.has_chat_markers |= sample.begins_with_marker;
    text_.has_separators_inside |= sample.has_separators_inside;
    return absl::OkStatus();
  }

  void HoldOut(const SourceSample& sample) {
    std::ranges::copy(sample.ids, std::back_inserter(held_.ids));
    std::ranges::copy(sample.fingerprints,
                      std::back_inserter(held_.fingerprints));
    held_.text_bytes += sample.text_bytes;
  }

  FileSystem* const fs_;
  const RunTextRequest& request_;
  RunText saved_;
  RunText text_;
  // The indices of the sources that are new, with their validation splits.
  std::map<size_t, std::optional<RecipeSource>> fresh_;
  SourceSample held_;
  std::set<int64_t> separators_;
};

}  // namespace

absl::StatusOr<RunText> MakeRunText(FileSystem* fs,
                                    const RunTextRequest& request) {
  return RecipeMaker(fs, request).Make();
}

absl::Status CheckLocalText(FileSystem* fs, const RunText& text) {
  for (size_t i = 0; i < text.roots.size(); ++i) {
    const RecipeSource& source = text.recipe.sources[i];
    if (!source.hub.empty()) continue;
    uint64_t bytes = 0;
    for (const RecipeFile& file : source.files) bytes += file.bytes;
    for (const uint64_t offset : {uint64_t{0}, bytes - 1})
      RETURN_IF_ERROR(
          ReadLocalSource(fs, source, text.roots[i], 0, offset, 1).status());
  }
  return absl::OkStatus();
}

absl::Status SaveRunText(FileSystem* fs, const RunText& text,
                         const std::string& dir) {
  const std::string recipe = JoinPath(dir, kRecipeName);
  if (ReadFile(fs, recipe).value_or("") == text.json) return absl::OkStatus();
  RETURN_IF_ERROR(fs->CreateDirs(dir));
  if (!text.validation.empty())
    RETURN_IF_ERROR(
        WriteFileAtomic(fs, JoinPath(dir, kValidationName), text.validation));
  return WriteFileAtomic(fs, recipe, text.json);
}

absl::StatusOr<RunText> LoadRunText(FileSystem* fs, const std::string& dir) {
  RunText text;
  ASSIGN_OR_RETURN(text.json, ReadFile(fs, JoinPath(dir, kRecipeName)));
  absl::StatusOr<TextRecipe> recipe = ParseRecipe(text.json);
  RETURN_IF_ERROR(WithContext(recipe.status(), dir));
  text.recipe = *std::move(recipe);
  if (!text.recipe.held_out.empty()) {
    ASSIGN_OR_RETURN(text.validation,
                     ReadFile(fs, JoinPath(dir, kValidationName)));
  }
  return text;
}

}  // namespace diloco
