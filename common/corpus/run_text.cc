#include "common/corpus/run_text.h"

#include <algorithm>
#include <set>
#include <utility>

#include "common/base/status_macros.h"
#include "common/corpus/moved_source.h"
#include "common/corpus/source_checks.h"
#include "common/corpus/validation.h"
#include "common/data/npy_shard.h"
#include "common/data/split_names.h"
#include "common/text/split_layout.h"
#include "common/text/text_inputs.h"

namespace diloco {
namespace {

constexpr char kValidationName[] = "valid.npy";
// A cache that spares a restart the listing and the hashing of a moved text. It
// holds the recipe's digest, and then RunText::present in a recipe's form.
constexpr char kMovedName[] = "moved";
// An excerpt should be unique in the text, and must fit into a passage.
constexpr uint32_t kMinExcerpt = 64;
constexpr uint32_t kMaxExcerpt = 2048;

TextSpec OptionsOf(const RecipeSource& source) {
  return DecisiveOptions(source.spec);
}

bool NeedsFormat3(const RecipeSource& source) {
  return source.small_reads ||
         std::ranges::any_of(source.files, [](const RecipeFile& file) {
           return file.stored_as.has_value();
         });
}

// A later stage must end its documents as the model has learnt to. Returns the
// separator that all earlier texts name, or "" if the tokenizer lacks it.
std::string SeparatorToInherit(const TextRecipe& earlier,
                               const TokenizerFiles& files) {
  const std::string& separator = earlier.sources[0].spec.separator;
  for (const RecipeSource& source : earlier.sources) {
    if (source.spec.separator != separator || source.token_ids) return "";
  }
  if (separator.empty() || earlier.tokenizer == FingerprintOf(files))
    return separator;
  const auto tokenizer = OpenTokenizerFiles(files, /*special_tokens=*/false);
  return tokenizer.ok() && (*tokenizer)->IdOf(separator).has_value() ? separator
                                                                     : "";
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
      separator_ = SeparatorToInherit(saved_.recipe, request_.tokenizer);
      if (saved_.recipe.tokenizer != recipe.tokenizer) saved_ = {};
    } else if (!request_.saved_training.empty() &&
               fs_->Exists(JoinPath(request_.saved_training, kRecipeName))) {
      ASSIGN_OR_RETURN(const RunText training,
                       LoadRunText(fs_, request_.saved_training));
      separator_ = SeparatorToInherit(training.recipe, request_.tokenizer);
    } else if (!request_.is_chosen) {
      ASSIGN_OR_RETURN(const auto tokenizer,
                       OpenTokenizerFiles(request_.tokenizer, false));
      separator_ = ChooseSeparator(*tokenizer);
    }
    for (NamedText named : request_.texts) {
      InheritFraming(named.spec);
      RETURN_IF_ERROR(AddSource(named));
    }
    if (!fresh_.empty()) RETURN_IF_ERROR(RefuseHeldOutEntries());
    recipe.even_draws = !request_.only_validation &&
                        (saved_.recipe.even_draws || !fresh_.empty());
    // The shards of a kept source depend on what is held out.
    const size_t kept = recipe.sources.size() - fresh_.size();
    uint64_t share = request_.validation_tokens / recipe.sources.size();
    if (kept > 0) {
      // The validation text may outlast the source that it came from.
      for (const RecipeSource& source : saved_.recipe.sources)
        std::ranges::copy(source.held_out,
                          std::back_inserter(held_.fingerprints));
      separators_.insert(saved_.recipe.eos_id);
      recipe.held_out = saved_.recipe.held_out;
      recipe.bytes_per_token = saved_.recipe.bytes_per_token;
      text_.validation = saved_.validation;
      if (saved_.validation.empty()) share = 0;
    }
    for (auto& [index, own_split] : fresh_)
      RETURN_IF_ERROR(Examine(index, own_split, share, /*added=*/kept > 0));
    if (kept > 0 && !held_.ids.empty()) KeepValidation(kept * share);
    if (held_.ids.size() > request_.scale.seq_len) {
      if (kept == 0) recipe.held_out = held_.fingerprints;
      std::ranges::sort(recipe.held_out);
      recipe.bytes_per_token =
          held_.text_bytes / static_cast<double>(held_.ids.size());
      text_.validation = NpyShard(held_.ids);
    }
    // The number is part of a run's digest, so the same texts must keep it.
    if (std::ranges::any_of(recipe.sources, &RecipeSource::excerpt_tokens))
      recipe.format_version = 2;
    if (std::ranges::any_of(recipe.sources, NeedsFormat3))
      recipe.format_version = 3;
    if (std::ranges::any_of(recipe.sources, &RecipeSource::strict))
      recipe.format_version = 4;
    recipe.eos_id = separators_.size() == 1 ? *separators_.begin() : -1;
    text_.sent_json = RecipeToJson(recipe);
    std::vector<TextLocation> locations;
    std::ranges::transform(recipe.sources, text_.present,
                           std::back_inserter(locations), LocationOf);
    text_.locations = LocationsToJson(locations);
    TextRecipe stored = recipe;
    for (RecipeSource& source : stored.sources) source.spec.skip_bad = false;
    text_.json = RecipeToJson(stored);
    if (text_.json == RecipeToJson(saved_.recipe)) text_.json = saved_.json;
    RETURN_IF_ERROR(CheckRecipe(stored));
    return std::move(text_);
  }

  // Returns the indices of the new texts that Make should have read as chats.
  const std::vector<size_t>& chats() const { return chats_; }

 private:
  // Gives a text the separator and the start token of the earlier texts, unless
  // it names its own. A saved text keeps what it has inherited before.
  void InheritFraming(TextSpec& spec) const {
    const std::vector<RecipeSource>& saved = saved_.recipe.sources;
    auto own = std::ranges::find_if(saved, [&](const RecipeSource& source) {
      return source.spec.path == spec.path && source.spec.name == spec.name;
    });
    if (own == saved.end()) {
      own = std::ranges::find_if(saved, [&](const RecipeSource& source) {
        return source.spec.path == spec.path || source.spec.name == spec.name;
      });
    }
    const bool known = own != saved.end();
    if (spec.separator.empty())
      spec.separator = known ? own->spec.separator : separator_;
    if (spec.bos != "auto" || saved.empty()) return;
    const std::string& bos = known ? own->spec.bos : saved[0].spec.bos;
    if (known || std::ranges::all_of(saved, [&](const RecipeSource& source) {
          return source.spec.bos == bos && !source.token_ids;
        }))
      spec.bos = bos;
  }

  // An entry that names its split has settled the matter for itself.
  absl::Status RefuseHeldOutEntries() const {
    std::vector<std::string> paths;
    for (const NamedText& named : request_.texts) {
      if (named.spec.split.empty() || named.spec.split == kTrainSplit)
        paths.push_back(named.path);
    }
    return SelectListedPaths(std::move(paths), "").status();
  }

  void NoteNewFiles(const NamedText& named, const RecipeSource& pinned) {
    const auto now = FindTextInputs(fs_, named.path, TextOptionsOf(named.spec),
                                    [](const std::string&) {});
    if (!now.ok() || now->size() <= pinned.files.size()) return;
    request_.note(absl::StrCat(
        named.path, " has ", now->size(),
        " files, but the run and its forks keep to the ", pinned.files.size(),
        " of its first start; give new files an entry of their own in a fork"));
  }

  // Sets `now` to the files that `named` means. Returns the saved source that
  // has those files, or null if they are new.
  absl::StatusOr<const RecipeSource*> Recognise(const NamedText& named,
                                                RecipeSource& now) {
    const std::vector<RecipeSource>& known = saved_.recipe.sources;
    // An entry that leaves `special_tokens` open fits either saved value.
    TextSpec as_chats = named.spec;
    as_chats.special_tokens |= !named.sets_special_tokens;
    for (const auto* places : {&known, &std::as_const(saved_.present)}) {
      auto same =
          std::ranges::find(*places, DecisiveOptions(named.spec), OptionsOf);
      if (same == places->end())
        same = std::ranges::find(*places, DecisiveOptions(as_chats), OptionsOf);
      if (same == places->end()) continue;
      now = *same;
      if (!request_.only_validation)
        RETURN_IF_ERROR(CheckSavedSourceForSecrets(fs_, now, named.path));
      if (now.hub.empty()) NoteNewFiles(named, now);
      return &known[same - places->begin()];
    }
    // The notes describe the training split.
    const TextNote note =
        request_.only_validation ? [](const std::string&) {} : request_.note;
    ASSIGN_OR_RETURN(ListedSource listed,
                     ListSource(fs_, named, request_.scale, note));
    if (request_.only_validation &&
        (!listed.validation.has_value() || !named.spec.split.empty()))
      listed.validation = listed.training;
    if (!request_.uses_own_split) listed.validation.reset();
    now = std::move(listed.training);
    for (const RecipeSource& pinned : known) {
      now.spec.special_tokens = pinned.spec.special_tokens
                                    ? as_chats.special_tokens
                                    : named.spec.special_tokens;
      auto moved =
          MatchSource(fs_, pinned, now, RootOfSource(named.path, now.directory),
                      request_.note);
      if (moved.ok()) {
        now = *std::move(moved);
        return &pinned;
      }
      if (pinned.spec.name != named.spec.name) continue;
      request_.note(absl::StrCat(named.spec.path,
                                 " is not the text that the run began with: ",
                                 moved.status().message()));
    }
    now.spec.special_tokens = named.spec.special_tokens;
    fresh_[text_.present.size()] = std::move(listed.validation);
    return nullptr;
  }

  absl::Status AddSource(const NamedText& named) {
    std::vector<RecipeSource>& sources = text_.recipe.sources;
    RecipeSource now;
    ASSIGN_OR_RETURN(const RecipeSource* const kept, Recognise(named, now));
    RecipeSource& source = sources.emplace_back(kept != nullptr ? *kept : now);
    source.spec.name = named.spec.name;
    source.spec.skip_bad = named.spec.skip_bad;
    if (std::ranges::count(sources, OptionsOf(source), OptionsOf) > 1) {
      return absl::InvalidArgumentError(
          named.spec.path + " is named twice; weight it with data.mixture");
    }
    if (kept != nullptr && !request_.only_validation)
      NotePoorPieces(source, 0, request_.note);
    text_.roots.push_back(RootOfSource(named.path, now.directory));
    text_.present.push_back(std::move(now));
    return absl::OkStatus();
  }

  // `source` is entry `index` of `recipe`, and `root` holds its local files.
  absl::StatusOr<SourceSample> Sample(TextRecipe& recipe, size_t index,
                                      const std::string& root,
                                      const SampleRequest& request) {
    RecipeSource& source = recipe.sources[index];
    std::vector<TextPiece> pieces = PiecesOf(recipe);
    if (!source.hub.empty()) {
      // The sample begins with the files that the first worker fetches too.
      const std::vector<TextPiece> numbered = pieces;
      const std::vector<DataFile> files = PiecesAsFiles(recipe, /*seq_len=*/1);
      for (uint32_t i = 0; i < files.size(); ++i)
        pieces[i] = numbered[files[i].drawn_here.value_or(i)];
    }
    std::erase_if(
        pieces, [&](const TextPiece& piece) { return piece.source != index; });
    BlockCache cache;
    const auto open = [&](uint32_t file) {
      return OpenLocalFile(fs_, source, root, file);
    };
    SourceReader reader(source, &cache, {.open = open});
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
    options.find_all_markers = true;
    options.held_out = request_.held_out;
    RETURN_IF_ERROR(
        ApplyTextSpec(source.spec, request_.tokenizer, *tokenizer, options));
    DocumentEncoder encoder(*tokenizer, options);
    separators_.insert(encoder.separator().value_or(-1));
    return SampleSource(source, std::move(pieces), reader, encoder, request);
  }

  // Checks a new source, and takes `tokens` of it for validation.
  absl::Status Examine(size_t index,
                       const std::optional<RecipeSource>& own_split,
                       uint64_t tokens, bool added) {
    RecipeSource& source = text_.recipe.sources[index];
    const std::string& root = text_.roots[index];
    RETURN_IF_ERROR(CheckReadingOfSource(fs_, source, root));
    const uint32_t seq_len = request_.scale.seq_len;
    SampleRequest request = {.seq_len = seq_len};
    if (tokens > 0) request.tokens = tokens + 1;
    const uint32_t excerpt = std::clamp(seq_len, kMinExcerpt, kMaxExcerpt);
    if (source.spec.documents == kContinuousText || (added && tokens > 0))
      source.excerpt_tokens = excerpt;
    if (tokens > 0 && own_split.has_value()) {
      TextRecipe apart;
      apart.sources = {*own_split};
      apart.sources[0].least_bytes = 0;  // Each file is sampled by itself.
      request.own_split = true;
      // Users also evaluate on the rest of a validation text.
      request.lists_all = request_.only_validation;
      ASSIGN_OR_RETURN(const SourceSample own, Sample(apart, 0, root, request));
      HoldOut(own);
      request = {.seq_len = seq_len};
    }
    ASSIGN_OR_RETURN(SourceSample sample,
                     Sample(text_.recipe, index, root, request));
    if (sample.needs_excerpts && request.tokens > 0 &&
        source.excerpt_tokens == 0) {
      source.excerpt_tokens = excerpt;
      ASSIGN_OR_RETURN(sample, Sample(text_.recipe, index, root, request));
    }
    HoldOut(sample);
    if (!request_.only_validation)
      RETURN_IF_ERROR(CheckEncodingOfSource(fs_, source, root));
    if (added) source.held_out = held_.fingerprints;
    std::ranges::copy(request_.held_out, std::back_inserter(source.held_out));
    if (sample.read_all && sample.read_tokens - sample.ids.size() <= seq_len) {
      return absl::InvalidArgumentError(absl::StrCat(
          source.spec.path, " has only ", sample.read_tokens, " tokens",
          request_.held_out.empty() ? "" : " that are not in eval.text",
          ", too few for data.seq_len"));
    }
    source.tokens_per_byte = sample.tokens_per_byte;
    text_.traits.push_back(sample.traits);
    if (!request_.is_chosen && !request_.texts[index].sets_special_tokens &&
        !source.spec.special_tokens && sample.traits.HasChats())
      chats_.push_back(index);
    if (!request_.only_validation)
      NotePoorPieces(source, static_cast<uint64_t>(sample.block_bytes),
                     request_.note);
    return absl::OkStatus();
  }

  // Adds up to `tokens` of the trunk's validation text, evenly spread over it.
  void KeepValidation(uint64_t tokens) {
    const std::vector<int32_t> ids = IdsOfNpyShard(saved_.validation);
    const uint64_t length = request_.scale.seq_len, all = ids.size() / length;
    const uint64_t count =
        std::min(all, std::max<uint64_t>(1, tokens / length));
    const SourceSample added = std::exchange(held_, {});
    for (uint64_t i = 0; i < count; ++i)
      std::copy_n(&ids[i * all / count * length], length,
                  std::back_inserter(held_.ids));
    held_.text_bytes =
        saved_.recipe.bytes_per_token * static_cast<double>(held_.ids.size());
    HoldOut(added);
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
  std::string separator_;  // For the texts that name none; may be empty.
  // The indices of the sources that are new, with their validation splits.
  std::map<size_t, std::optional<RecipeSource>> fresh_;
  SourceSample held_;
  std::set<int64_t> separators_;
  std::vector<size_t> chats_;
};

}  // namespace

absl::StatusOr<RunText> MakeRunText(FileSystem* fs,
                                    const RunTextRequest& request) {
  // Chats show only in the sample, and are then read again. The notes of the
  // first reading wait, because they would ask for `special_tokens`.
  std::vector<std::string> notes;
  RunTextRequest trial = request;
  trial.note = [&notes](const std::string& note) { notes.push_back(note); };
  RecipeMaker first(fs, trial);
  absl::StatusOr<RunText> text = first.Make();
  if (!text.ok() || first.chats().empty()) {
    for (const std::string& note : notes) request.note(note);
    return text;
  }
  for (const size_t index : first.chats())
    trial.texts[index].spec.special_tokens = true;
  trial.note = request.note;
  return RecipeMaker(fs, trial).Make();
}

absl::Status CheckLocalText(FileSystem* fs, const RunText& text) {
  for (size_t i = 0; i < text.roots.size(); ++i) {
    const RecipeSource& source = text.present[i];
    if (!source.hub.empty()) continue;
    const auto last = static_cast<uint32_t>(source.files.size() - 1);
    for (const uint32_t file : {uint32_t{0}, last})
      RETURN_IF_ERROR(OpenLocalFile(fs, source, text.roots[i], file).status());
  }
  return absl::OkStatus();
}

absl::Status SaveRunText(FileSystem* fs, const RunText& text,
                         const std::string& dir) {
  const std::string recipe = JoinPath(dir, kRecipeName);
  RETURN_IF_ERROR(fs->CreateDirs(dir));
  if (!std::ranges::equal(text.present, text.recipe.sources, {}, OptionsOf,
                          OptionsOf)) {
    TextRecipe moved;
    moved.sources = text.present;
    RETURN_IF_ERROR(
        WriteFileAtomic(fs, JoinPath(dir, kMovedName),
                        Sha256(text.json).ToHex() + RecipeToJson(moved)));
  }
  if (ReadFile(fs, recipe).value_or("") == text.json) return absl::OkStatus();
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
  text.present = text.recipe.sources;
  const std::string digest = Sha256(text.json).ToHex();
  const std::string cache =
      ReadFile(fs, JoinPath(dir, kMovedName)).value_or("");
  const auto moved =
      ParseRecipe(cache.starts_with(digest) ? cache.substr(digest.size()) : "");
  if (moved.ok() && moved->sources.size() == text.present.size())
    text.present = moved->sources;
  if (!text.recipe.held_out.empty()) {
    ASSIGN_OR_RETURN(text.validation,
                     ReadFile(fs, JoinPath(dir, kValidationName)));
  }
  return text;
}

}  // namespace diloco
