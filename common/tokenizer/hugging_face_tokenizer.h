// A tokenizer.json with the ids of Hugging Face's `tokenizers`. Made by
// OpenTokenizer.
#ifndef COMMON_TOKENIZER_HUGGING_FACE_TOKENIZER_H_
#define COMMON_TOKENIZER_HUGGING_FACE_TOKENIZER_H_

#include <memory>
#include <string>

#include "absl/status/statusor.h"
#include "absl/strings/string_view.h"
#include "common/model/hf_tokenizer.h"
#include "common/tokenizer/tokenizer.h"

namespace diloco {

// `name` is the file in messages. Ids are those of the package's
// encode(text, add_special_tokens=False), with encode_special_tokens unless
// `options` has special tokens.
absl::StatusOr<std::unique_ptr<Tokenizer>> MakeHuggingFaceTokenizer(
    const std::string& name, HfTokenizer file, const SpecialTokenIds& special,
    const TokenizerOptions& options);

}  // namespace diloco

#endif  // COMMON_TOKENIZER_HUGGING_FACE_TOKENIZER_H_
