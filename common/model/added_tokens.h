// Merges the tokens that the files beside a tokenizer add to it, as
// AutoTokenizer does. All code that opens or exports a tokenizer uses it.
#ifndef COMMON_MODEL_ADDED_TOKENS_H_
#define COMMON_MODEL_ADDED_TOKENS_H_

#include <map>
#include <string>

#include "absl/status/statusor.h"
#include "common/io/file_system.h"
#include "common/model/hf_tokenizer.h"
#include "common/model/sentencepiece_model.h"

namespace diloco {

// Holds the content of each companion file, or "" if the file does not exist.
struct TokenizerCompanions {
  std::string config;              // tokenizer_config.json
  std::string special_tokens_map;  // special_tokens_map.json
  std::string added_tokens;        // added_tokens.json

  bool empty() const {
    return config.empty() && special_tokens_map.empty() && added_tokens.empty();
  }
  // Returns whether the configuration sets `legacy`, which makes a
  // SentencePiece model put a space after every added token.
  bool IsLegacy() const;
};

// Picks the companions out of files that are keyed by their names.
TokenizerCompanions CompanionsAmong(
    const std::map<std::string, std::string>& files);

// Reads the companions of the tokenizer file `path`. A dangling link is an
// error.
absl::StatusOr<TokenizerCompanions> ReadTokenizerCompanions(
    FileSystem* fs, const std::string& path);

// Extends `added` and `tokens` of `tokenizer`, and returns its special tokens.
// Returns INVALID_ARGUMENT, with the file's name, if a file is damaged or names
// an end token that no file defines.
absl::StatusOr<SpecialTokenIds> ApplyCompanions(
    const TokenizerCompanions& companions, HfTokenizer* tokenizer);

// Converts `model` for ApplyCompanions. Only `vocab`, `tokens` and `added` of
// the result are set.
HfTokenizer VocabularyOf(const SentencePieceModel& model);

}  // namespace diloco

#endif  // COMMON_MODEL_ADDED_TOKENS_H_
