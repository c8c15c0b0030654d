// What a tokenizer.json does to text before it is cut: Unicode normalisation
// (by utf8proc), replacing, stripping. Used by hugging_face_tokenizer.
#ifndef COMMON_TOKENIZER_TEXT_NORMALIZER_H_
#define COMMON_TOKENIZER_TEXT_NORMALIZER_H_

#include <optional>
#include <string>
#include <vector>

#include "absl/status/statusor.h"
#include "absl/strings/string_view.h"
#include "common/model/hf_tokenizer.h"
#include "common/tokenizer/charsmap.h"
#include "common/tokenizer/pre_tokenizer.h"
#include "common/tokenizer/regex.h"

namespace diloco {

// Bytes of the White_Space character at the start of UTF-8 `text`; 0: none.
size_t WhiteSpaceLength(absl::string_view text);
// White space at the end.
size_t WhiteSpaceBehind(absl::string_view text);

// Thread-safe.
class TextNormalizer {
 public:
  // INVALID_ARGUMENT for a Regex that is not supported.
  static absl::StatusOr<TextNormalizer> Create(
      const std::vector<HfTokenizer::Normalizer>& steps);

  // `text` itself, or what it becomes, which then lies in `buffer`. UTF-8.
  // Failures are in `scratch`.
  absl::string_view Normalize(absl::string_view text, RegexScratch* scratch,
                              std::string* buffer) const;

 private:
  struct Step {
    HfTokenizer::Normalizer rule;
    std::optional<TextPattern> pattern;
    std::optional<Charsmap> charsmap;
  };
  std::vector<Step> steps_;
};

}  // namespace diloco

#endif  // COMMON_TOKENIZER_TEXT_NORMALIZER_H_
