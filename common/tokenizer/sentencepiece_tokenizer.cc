#include "common/tokenizer/sentencepiece_tokenizer.h"

#include <algorithm>
#include <string_view>
#include <utility>
#include <vector>

#include "absl/strings/match.h"
#include "absl/strings/str_replace.h"
#include "common/base/status_macros.h"
#include "common/base/utf8.h"
#include "common/model/sentencepiece_model.h"
#include "common/tokenizer/scratch_pool.h"
#include "common/tokenizer/sentencepiece_engine.h"
#include "common/tokenizer/token_finder.h"
#include "common/tokenizer/word_encoder.h"

namespace diloco {
namespace {

// Protobuf that, behind a model, changes settings of it: the last value of a
// field counts. add_dummy_prefix off:
constexpr absl::string_view kWithoutPrefix("\x1a\x02\x18\x00", 4);
// model_type CHAR: the pieces are the text as it is after normalisation.
constexpr absl::string_view kCharacters("\x12\x02\x18\x04", 4);

bool ChangesOnlySpaces(const SentencePieceModel& model) {
  return model.charsmap.empty() && !model.remove_extra_whitespaces &&
         !model.suffix_whitespace && model.escape_whitespaces;
}

std::vector<TokenFinder::Token> ControlTokens(const HfTokenizer& vocabulary,
                                              const TokenizerOptions& options) {
  std::vector<TokenFinder::Token> tokens;
  tokens.reserve(vocabulary.added.size());
  for (const HfTokenizer::AddedToken& token : vocabulary.added) {
    tokens.push_back({.text = token.text,
                      .id = token.id,
                      .lstrip = token.lstrip,
                      .rstrip = token.rstrip,
                      .ordinary = token.special && !options.special_tokens});
  }
  return tokens;
}

// The library normalises; our own encoder takes the words, many times as fast
// and with the ids of its current version, wherever it can.
class SentencePieceTokenizer final : public Tokenizer {
 public:
  SentencePieceTokenizer(SentencePieceModel model, HfTokenizer vocabulary,
                         const SpecialTokenIds& named, bool legacy,
                         const TokenizerOptions& options)
      : model_(std::move(model)),
        vocabulary_(std::move(vocabulary)),
        named_(named),
        legacy_(legacy),
        words_(MakeWordEncoder(model_)),
        control_(ControlTokens(vocabulary_, options)) {}

  // Returns an empty string, or what went wrong.
  std::string Load(absl::string_view bytes) {
    std::string error =
        LoadSentencePiece({bytes.data(), bytes.size()}, &engine_);
    const std::string changed = absl::StrCat(
        bytes, words_ == nullptr ? absl::string_view() : kCharacters);
    if (error.empty()) error = LoadSentencePiece(changed, &first_);
    if (error.empty())
      error = LoadSentencePiece(changed + std::string(kWithoutPrefix), &later_);
    return error;
  }

  absl::StatusOr<std::vector<int32_t>> Encode(
      absl::string_view text) const override {
    std::string repaired;
    text = AsUtf8(text, &repaired);
    std::vector<int32_t> ids;
    std::string error;
    control_.Split(
        text,
        [&](absl::string_view part) {
          // Only a text's beginning gets a blank in front, unless `legacy`.
          const bool first = part.data() == text.data() ||
                             (legacy_ && !absl::StartsWith(part, " "));
          std::string failed = EncodePart(part, first, &ids);
          if (error.empty()) error = std::move(failed);
        },
        [&](int32_t id) { ids.push_back(id); });
    if (!error.empty()) return absl::InternalError(error);
    return ids;
  }

  absl::StatusOr<std::string> Decode(
      absl::Span<const int32_t> ids) const override {
    RETURN_IF_ERROR(CheckTokenIds(ids, size()));
    std::string text;
    // The library does not know the added tokens.
    for (auto from = ids.begin(); from != ids.end();) {
      const auto to = std::find_if(
          from, ids.end(), [&](int32_t id) { return id >= engine_->size(); });
      std::string part;
      const std::string error =
          (from == ids.begin() || !model_.add_dummy_prefix ? engine_ : later_)
              ->Decode(std::vector<int32_t>(from, to), &part);
      if (!error.empty()) return absl::InternalError(error);
      text += part;
      if (to == ids.end()) break;
      text += vocabulary_.tokens[*to];
      from = to + 1;
    }
    return text;
  }
  int32_t size() const override { return vocabulary_.size(); }
  std::optional<int32_t> eos_id() const override {
    const int32_t id = named_.eos >= 0 ? named_.eos : engine_->eos_id();
    return id < 0 ? std::nullopt : std::optional<int32_t>(id);
  }
  std::optional<int32_t> bos_id() const override {
    const int32_t id = named_.bos >= 0 ? named_.bos : model_.bos_id;
    return id < 0 ? std::nullopt : std::optional<int32_t>(id);
  }
  std::vector<std::string> special_tokens() const override {
    std::vector<std::string> tokens;
    for (const HfTokenizer::AddedToken& token : vocabulary_.added) {
      if (token.special) tokens.push_back(token.text);
    }
    return tokens;
  }
  std::optional<int32_t> IdOf(absl::string_view token) const override {
    for (int32_t id = 0; id < size(); ++id) {
      if (vocabulary_.tokens[id] == token) return id;
    }
    return std::nullopt;
  }

 private:
  std::string EncodePart(absl::string_view text, bool first,
                         std::vector<int32_t>* ids) const {
    const SentencePieceEngine& engine = first ? first_ : later_;
    if (words_ == nullptr) {
      std::vector<int32_t> own;
      std::string error = engine->Encode({text.data(), text.size()}, &own);
      ids->insert(ids->end(), own.begin(), own.end());
      return error;
    }
    std::string letters;
    if (ChangesOnlySpaces(model_)) {
      letters =
          absl::StrCat(first && model_.add_dummy_prefix ? kSpaceLetter : "",
                       absl::StrReplaceAll(text, {{" ", kSpaceLetter}}));
    } else {
      std::string error =
          engine->JoinedPieces({text.data(), text.size()}, &letters);
      if (!error.empty()) return error;
    }
    const auto cache = pool_.Take();
    const auto encode = [&](absl::string_view word, std::vector<int32_t>* out) {
      words_->Encode(word, out);
    };
    const auto cached = [&](absl::string_view word) {
      cache->Encode(word, ids, encode);
    };
    words_->CutsAtSpaces() ? CutAtSpaces(letters, cached) : cached(letters);
    return "";
  }

  const SentencePieceModel model_;
  const HfTokenizer vocabulary_;  // With the tokens that companions add.
  const SpecialTokenIds named_;   // By the companions.
  const bool legacy_;
  const std::unique_ptr<WordEncoder> words_;  // Absent: the library encodes.
  const TokenFinder control_;
  SentencePieceEngine engine_;
  // Of a text's beginning, and of what follows a control token.
  SentencePieceEngine first_;
  SentencePieceEngine later_;
  mutable ScratchPool<WordCache> pool_;
};

}  // namespace

absl::StatusOr<std::unique_ptr<Tokenizer>> MakeSentencePieceTokenizer(
    const std::string& name, absl::string_view bytes,
    const TokenizerCompanions& companions, const TokenizerOptions& options) {
  ASSIGN_OR_RETURN(SentencePieceModel model,
                   ParseSentencePieceModel(name, bytes));
  HfTokenizer vocabulary = VocabularyOf(model);
  const absl::StatusOr<SpecialTokenIds> named =
      companions.empty() ? SpecialTokenIds{}
                         : ApplyCompanions(companions, &vocabulary);
  if (!named.ok()) return WithContext(named.status(), DirName(name));
  vocabulary.vocab.clear();
  auto tokenizer = std::make_unique<SentencePieceTokenizer>(
      std::move(model), std::move(vocabulary), *named, companions.IsLegacy(),
      options);
  const std::string error = tokenizer->Load(bytes);
  if (!error.empty() || tokenizer->size() == 0) {
    return absl::InvalidArgumentError(absl::StrCat(
        name, ": not a SentencePiece model", error.empty() ? "" : ": ", error));
  }
  return std::unique_ptr<Tokenizer>(std::move(tokenizer));
}

}  // namespace diloco
