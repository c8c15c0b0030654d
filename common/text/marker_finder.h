// Finds text that spells a special token, such as a chat marker, so that a
// command can warn before it splits one.
#ifndef COMMON_TEXT_MARKER_FINDER_H_
#define COMMON_TEXT_MARKER_FINDER_H_

#include <string>
#include <vector>

#include "absl/strings/string_view.h"
#include "common/tokenizer/token_finder.h"
#include "common/tokenizer/tokenizer.h"

namespace diloco {

// This class is thread-safe.
class MarkerFinder {
 public:
  explicit MarkerFinder(const Tokenizer& tokenizer);

  // Returns a warning about the first marker in `text`, or "" if there is none.
  std::string Warning(absl::string_view text) const;

 private:
  const std::vector<std::string> markers_;
  const TokenFinder finder_;
};

}  // namespace diloco

#endif  // COMMON_TEXT_MARKER_FINDER_H_
