// Regular expressions of tokenizer.json by PCRE2. They are written for
// Oniguruma; what means the same to both is taken over, the rest refused. Used
// by pre_tokenizer and text_normalizer.
#ifndef COMMON_TOKENIZER_REGEX_H_
#define COMMON_TOKENIZER_REGEX_H_

#include <cstddef>
#include <memory>
#include <string>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "absl/strings/string_view.h"

namespace diloco {

// What matching needs to write to; for one thread at a time, for any Regex.
class RegexScratch {
 public:
  RegexScratch();
  ~RegexScratch();
  RegexScratch(const RegexScratch&) = delete;
  RegexScratch& operator=(const RegexScratch&) = delete;

  // The first search that did not end within PCRE2's limits:
  // RESOURCE_EXHAUSTED.
  absl::Status status;

 private:
  friend class Regex;
  struct Impl;
  const std::unique_ptr<Impl> impl_;
};

// Thread-safe. Character classes are those of Unicode 14, \s is White_Space.
class Regex {
 public:
  // INVALID_ARGUMENT names what is not supported, with its place.
  static absl::StatusOr<Regex> Compile(absl::string_view pattern);
  Regex(Regex&&) noexcept;
  Regex& operator=(Regex&&) noexcept;
  ~Regex();

  // The first match at or behind `from` in UTF-8 `text`. False when there is
  // none, or after a failure, which `scratch->status` tells.
  bool Find(absl::string_view text, size_t from, RegexScratch* scratch,
            size_t* begin, size_t* end) const;

 private:
  struct Impl;
  explicit Regex(std::unique_ptr<Impl> impl);
  std::unique_ptr<Impl> impl_;
};

}  // namespace diloco

#endif  // COMMON_TOKENIZER_REGEX_H_
