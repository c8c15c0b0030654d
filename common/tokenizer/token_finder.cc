#include "common/tokenizer/token_finder.h"

#include <algorithm>
#include <functional>
#include <utility>

#include "common/tokenizer/text_normalizer.h"

namespace diloco {

TokenFinder::TokenFinder(std::vector<Token> tokens) {
  for (Token& token : tokens) {
    if (token.text.empty()) continue;
    any_ = any_ || !token.ordinary;
    std::vector<size_t>& lengths =
        lengths_[static_cast<uint8_t>(token.text[0])];
    if (std::count(lengths.begin(), lengths.end(), token.text.size()) == 0) {
      lengths.push_back(token.text.size());
    }
    std::string text = token.text;
    tokens_.emplace(std::move(text), std::move(token));
  }
  for (std::vector<size_t>& lengths : lengths_) {
    std::sort(lengths.begin(), lengths.end(), std::greater<>());
  }
}

const TokenFinder::Token* TokenFinder::At(absl::string_view text) const {
  for (const size_t length : lengths_[static_cast<uint8_t>(text[0])]) {
    if (length > text.size()) continue;
    const auto it = tokens_.find(text.substr(0, length));
    if (it != tokens_.end()) return &it->second;
  }
  return nullptr;
}

void TokenFinder::Split(absl::string_view text,
                        absl::FunctionRef<void(absl::string_view)> part,
                        absl::FunctionRef<void(int32_t)> found) const {
  size_t done = 0;
  for (size_t at = 0; any_ && at < text.size();) {
    if (lengths_[static_cast<uint8_t>(text[at])].empty()) {
      ++at;
      continue;
    }
    const Token* const token = At(text.substr(at));
    if (token == nullptr) {
      ++at;
      continue;
    }
    size_t begin = at;
    at += token->text.size();
    if (token->ordinary) continue;
    if (token->lstrip) {
      begin -= WhiteSpaceBehind(text.substr(done, begin - done));
    }
    if (begin > done) part(text.substr(done, begin - done));
    found(token->id);
    done = at;
    while (token->rstrip && WhiteSpaceLength(text.substr(done)) > 0) {
      done += WhiteSpaceLength(text.substr(done));
    }
    at = done;
  }
  if (done < text.size()) part(text.substr(done));
}

}  // namespace diloco
