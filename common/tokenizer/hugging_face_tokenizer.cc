#include "common/tokenizer/hugging_face_tokenizer.h"

#include <utility>
#include <vector>

#include "common/base/status_macros.h"
#include "common/base/utf8.h"
#include "common/tokenizer/pre_tokenizer.h"
#include "common/tokenizer/scratch_pool.h"
#include "common/tokenizer/text_normalizer.h"
#include "common/tokenizer/token_finder.h"
#include "common/tokenizer/word_encoder.h"

namespace diloco {
namespace {

class HuggingFaceTokenizer final : public Tokenizer {
 public:
  HuggingFaceTokenizer(HfTokenizer file, const SpecialTokenIds& special,
                       const TokenizerOptions& options,
                       TextNormalizer normalizer, PreTokenizer pre_tokenizer)
      : file_(std::move(file)),
        special_(special),
        normalizer_(std::move(normalizer)),
        pre_tokenizer_(std::move(pre_tokenizer)),
        words_(MakeWordEncoder(file_)),
        raw_tokens_(Tokens(options, /*normalized=*/false)),
        normalized_tokens_(Tokens(options, /*normalized=*/true)) {
    // Only decoding needs it from here on.
    file_.vocab.clear();
    file_.merges = {};
  }

  absl::StatusOr<std::vector<int32_t>> Encode(
      absl::string_view text) const override {
    std::string repaired;
    text = AsUtf8(text, &repaired);
    std::vector<int32_t> ids;
    ids.reserve(text.size() / 3);
    const auto scratch = pool_.Take();
    const auto add = [&](int32_t id) { ids.push_back(id); };
    const auto encode = [&](absl::string_view word, std::vector<int32_t>* out) {
      words_->Encode(word, out);
    };
    const auto cached = [&](absl::string_view word) {
      scratch->cache.Encode(word, &ids, encode);
    };
    const auto word = [&](absl::string_view piece) {
      words_->CutsAtSpaces() ? CutAtSpaces(piece, cached) : cached(piece);
    };
    raw_tokens_.Split(
        text,
        [&](absl::string_view part) {
          bool first = part.data() == text.data();
          normalized_tokens_.Split(
              normalizer_.Normalize(part, &scratch->regex, &scratch->text),
              [&](absl::string_view piece) {
                pre_tokenizer_.Split(piece, first, &scratch->regex, word);
                first = false;
              },
              [&](int32_t id) {
                add(id);
                first = false;
              });
        },
        add);
    absl::Status status;
    std::swap(status, scratch->regex.status);
    RETURN_IF_ERROR(status);
    return ids;
  }

  absl::StatusOr<std::string> Decode(
      absl::Span<const int32_t> ids) const override {
    RETURN_IF_ERROR(CheckTokenIds(ids, size()));
    return DecodeHf(file_, ids);
  }
  int32_t size() const override { return file_.size(); }
  std::optional<int32_t> eos_id() const override {
    return special_.eos < 0 ? std::nullopt
                            : std::optional<int32_t>(special_.eos);
  }
  std::optional<int32_t> IdOf(absl::string_view token) const override {
    for (int32_t id = 0; id < size(); ++id) {
      if (file_.tokens[id] == token) return id;
    }
    return std::nullopt;
  }
  std::vector<int32_t> prefix() const override { return file_.prefix; }
  std::optional<int32_t> bos_id() const override {
    if (file_.prefix.size() == 1) return file_.prefix[0];
    return special_.bos < 0 ? std::nullopt
                            : std::optional<int32_t>(special_.bos);
  }
  std::vector<std::string> special_tokens() const override {
    std::vector<std::string> tokens;
    for (const HfTokenizer::AddedToken& token : file_.added) {
      if (token.special) tokens.push_back(token.text);
    }
    return tokens;
  }

 private:
  struct Scratch {
    RegexScratch regex;
    WordCache cache;
    std::string text;
  };

  std::vector<TokenFinder::Token> Tokens(const TokenizerOptions& options,
                                         bool normalized) const {
    std::vector<TokenFinder::Token> tokens;
    RegexScratch scratch;
    for (const HfTokenizer::AddedToken& token : file_.added) {
      if (token.normalized != normalized) continue;
      std::string buffer;
      const absl::string_view text =
          normalized ? normalizer_.Normalize(token.text, &scratch, &buffer)
                     : token.text;
      tokens.push_back({.text = std::string(text),
                        .id = token.id,
                        .lstrip = token.lstrip,
                        .rstrip = token.rstrip,
                        .ordinary = token.special && !options.special_tokens});
    }
    return tokens;
  }

  HfTokenizer file_;
  const SpecialTokenIds special_;
  const TextNormalizer normalizer_;
  const PreTokenizer pre_tokenizer_;
  const std::unique_ptr<WordEncoder> words_;
  const TokenFinder raw_tokens_;
  const TokenFinder normalized_tokens_;
  mutable ScratchPool<Scratch> pool_;
};

}  // namespace

absl::StatusOr<std::unique_ptr<Tokenizer>> MakeHuggingFaceTokenizer(
    const std::string& name, HfTokenizer file, const SpecialTokenIds& special,
    const TokenizerOptions& options) {
  absl::StatusOr<TextNormalizer> normalizer =
      TextNormalizer::Create(file.normalizers);
  if (!normalizer.ok()) return WithContext(normalizer.status(), name);
  absl::StatusOr<PreTokenizer> pre_tokenizer =
      PreTokenizer::Create(file.pre_tokenizers);
  if (!pre_tokenizer.ok()) return WithContext(pre_tokenizer.status(), name);
  return std::make_unique<HuggingFaceTokenizer>(std::move(file), special,
                                                options, *std::move(normalizer),
                                                *std::move(pre_tokenizer));
}

}  // namespace diloco
