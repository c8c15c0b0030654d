// Cuts text into the words that a tokenizer.json encodes one by one. Used by
// hugging_face_tokenizer.
#ifndef COMMON_TOKENIZER_PRE_TOKENIZER_H_
#define COMMON_TOKENIZER_PRE_TOKENIZER_H_

#include <optional>
#include <string>
#include <vector>

#include "absl/functional/function_ref.h"
#include "absl/status/statusor.h"
#include "absl/strings/string_view.h"
#include "common/model/hf_tokenizer.h"
#include "common/tokenizer/regex.h"

namespace diloco {

// A pattern of tokenizer.json. Thread-safe.
class TextPattern {
 public:
  static absl::StatusOr<TextPattern> Compile(
      const HfTokenizer::Pattern& pattern);
  // As Regex::Find.
  bool Find(absl::string_view text, size_t from, RegexScratch* scratch,
            size_t* begin, size_t* end) const;

 private:
  std::string literal_;
  std::optional<Regex> regex_;
};

// Thread-safe.
class PreTokenizer {
 public:
  // INVALID_ARGUMENT for a Regex that is not supported.
  static absl::StatusOr<PreTokenizer> Create(
      const std::vector<HfTokenizer::PreTokenizer>& steps);

  // Calls `word` with each word of UTF-8 `text`, in order; `first` when the
  // text begins there. Failures are in `scratch`.
  void Split(absl::string_view text, bool first, RegexScratch* scratch,
             absl::FunctionRef<void(absl::string_view)> word) const;

 private:
  struct Step {
    HfTokenizer::PreTokenizer rule;
    std::optional<TextPattern> pattern;
  };

  void Run(size_t step, absl::string_view text, bool first,
           RegexScratch* scratch,
           absl::FunctionRef<void(absl::string_view)> word) const;

  std::vector<Step> steps_;
};

}  // namespace diloco

#endif  // COMMON_TOKENIZER_PRE_TOKENIZER_H_
