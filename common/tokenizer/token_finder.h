// Finds tokens that stand apart from the model, such as </s>, in text. Used by
// the tokenizers.
#ifndef COMMON_TOKENIZER_TOKEN_FINDER_H_
#define COMMON_TOKENIZER_TOKEN_FINDER_H_

#include <array>
#include <cstdint>
#include <string>
#include <vector>

#include "absl/container/flat_hash_map.h"
#include "absl/functional/function_ref.h"
#include "absl/strings/string_view.h"

namespace diloco {

// Thread-safe.
class TokenFinder {
 public:
  struct Token {
    std::string text;
    int32_t id = 0;
    bool lstrip = false;  // Takes the white space before it along.
    bool rstrip = false;
    bool ordinary = false;  // Stays text; nothing else is found inside it.
  };

  explicit TokenFinder(std::vector<Token> tokens);

  // Calls `part` for text and `found` for tokens, in their order. Of those that
  // begin at the same place the longest counts.
  void Split(absl::string_view text,
             absl::FunctionRef<void(absl::string_view)> part,
             absl::FunctionRef<void(int32_t)> found) const;

 private:
  const Token* At(absl::string_view text) const;

  absl::flat_hash_map<std::string, Token> tokens_;
  // Of the tokens by their first byte, falling.
  std::array<std::vector<size_t>, 256> lengths_;
  bool any_ = false;
};

}  // namespace diloco

#endif  // COMMON_TOKENIZER_TOKEN_FINDER_H_
