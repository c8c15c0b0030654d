#include "common/text/passages.h"

#include <algorithm>

#include "absl/strings/ascii.h"
#include "absl/strings/str_cat.h"
#include "common/base/status_macros.h"
#include "common/base/utf8.h"

namespace diloco {

size_t FindPassageCut(absl::string_view text) {
  // No usual tokenizer joins a word to the space after it.
  for (size_t i = 1; i < text.size(); ++i) {
    if (text[i] == ' ' && !absl::ascii_isspace(text[i - 1])) return i;
  }
  size_t cut = text.find_first_of("\n<", 1);
  if (cut != absl::string_view::npos) return cut - (text[cut - 1] == '\r');
  for (cut = text.size() / 2; cut > 0 && (text[cut] & 0xC0) == 0x80;) --cut;
  return cut;
}

std::string WithoutInvalidLines(absl::string_view passage, bool begins) {
  std::string kept;
  // Nothing in a binary file is text.
  if (passage.find('\0') != absl::string_view::npos) return kept;
  for (size_t at = 0; at < passage.size();) {
    const size_t end = std::min(passage.find('\n', at), passage.size() - 1) + 1;
    const absl::string_view line = passage.substr(at, end - at);
    if (!FindInvalidUtf8(line).has_value()) {
      absl::StrAppend(&kept, line);
    } else if (at == 0 && !begins) {
      kept.push_back('\n');  // The line began in the passage before.
    }
    at = end;
  }
  return kept;
}

absl::StatusOr<std::vector<int32_t>> EncodeContinuation(
    const Tokenizer& tokenizer, absl::string_view text) {
  // The lead takes that space, and must not merge with the text's first token.
  for (const char* lead : {"a", "0", "\n"}) {
    ASSIGN_OR_RETURN(const auto alone, tokenizer.Encode(lead));
    ASSIGN_OR_RETURN(auto ids, tokenizer.Encode(absl::StrCat(lead, text)));
    const auto [unmatched, rest] = std::ranges::mismatch(alone, ids);
    if (unmatched == alone.end()) return std::vector(rest, ids.end());
  }
  return tokenizer.Encode(text);
}

}  // namespace diloco
