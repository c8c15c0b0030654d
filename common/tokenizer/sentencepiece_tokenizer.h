// A SentencePiece model through its library. Made by OpenTokenizer.
#ifndef COMMON_TOKENIZER_SENTENCEPIECE_TOKENIZER_H_
#define COMMON_TOKENIZER_SENTENCEPIECE_TOKENIZER_H_

#include <memory>
#include <string>

#include "absl/status/statusor.h"
#include "absl/strings/string_view.h"
#include "common/model/added_tokens.h"
#include "common/tokenizer/tokenizer.h"

namespace diloco {

// `name` is the file in messages.
absl::StatusOr<std::unique_ptr<Tokenizer>> MakeSentencePieceTokenizer(
    const std::string& name, absl::string_view bytes,
    const TokenizerCompanions& companions, const TokenizerOptions& options);

}  // namespace diloco

#endif  // COMMON_TOKENIZER_SENTENCEPIECE_TOKENIZER_H_
