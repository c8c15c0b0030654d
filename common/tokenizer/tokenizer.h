// Text to token ids and back: SentencePiece models, tokenizer.json of Hugging
// Face, and plain bytes. Used by tokenize, sample, eval and train-local.
#ifndef COMMON_TOKENIZER_TOKENIZER_H_
#define COMMON_TOKENIZER_TOKENIZER_H_

#include <cstdint>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "absl/status/statusor.h"
#include "absl/strings/string_view.h"
#include "absl/types/span.h"
#include "common/data/dataset_manifest.h"
#include "common/io/file_system.h"

namespace diloco {

// Their names in a directory.
inline constexpr char kTokenizerModel[] = "tokenizer.model";
inline constexpr char kTokenizerJson[] = "tokenizer.json";

// Thread-safe.
class Tokenizer {
 public:
  virtual ~Tokenizer() = default;

  // The text's own ids: nothing is added in front or at the end beyond what the
  // file asks for every text (a blank, say). What is not UTF-8 counts as
  // U+FFFD, except for plain bytes.
  virtual absl::StatusOr<std::vector<int32_t>> Encode(
      absl::string_view text) const = 0;
  // INVALID_ARGUMENT for an id outside [0, size()).
  virtual absl::StatusOr<std::string> Decode(
      absl::Span<const int32_t> ids) const = 0;
  // One more than the largest id.
  virtual int32_t size() const = 0;
  // What separates documents.
  virtual std::optional<int32_t> eos_id() const = 0;
  // The token that is spelled so in the file.
  virtual std::optional<int32_t> IdOf(absl::string_view token) const = 0;
  // What a text begins with where a model continues it, such as a begin token.
  virtual std::vector<int32_t> prefix() const { return {}; }
  virtual std::optional<int32_t> bos_id() const { return std::nullopt; }
  // The spellings that TokenizerOptions::special_tokens applies to.
  virtual std::vector<std::string> special_tokens() const { return {}; }
};

// INVALID_ARGUMENT for the first id outside [0, size).
absl::Status CheckTokenIds(absl::Span<const int32_t> ids, int32_t size);

struct TokenizerOptions {
  // Text that spells a special token, such as </s>, is that token. Otherwise it
  // is ordinary text, so that nobody's document ends in the middle.
  bool special_tokens = false;
};

// The tokenizer's file in the directory `name`: tokenizer.json, which is what
// Hugging Face's tools read and where fine-tuned models have their own tokens,
// or else tokenizer.model. Another name comes back as it is. NOT_FOUND when
// there is none.
absl::StatusOr<std::string> FindTokenizerFile(FileSystem* fs,
                                              const std::string& name);

// `name` is "bytes" (256 ids, one per byte, no separator), a SentencePiece
// model, a tokenizer.json, or a directory with one of them. The files beside it
// add tokens and say which token ends a text. INVALID_ARGUMENT names
// what is damaged or not supported.
absl::StatusOr<std::unique_ptr<Tokenizer>> OpenTokenizer(
    FileSystem* fs, const std::string& name,
    const TokenizerOptions& options = {});

}  // namespace diloco

#endif  // COMMON_TOKENIZER_TOKENIZER_H_
