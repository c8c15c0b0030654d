#include "common/text/marker_finder.h"

#include "absl/strings/str_cat.h"
#include "common/base/utf8.h"

namespace diloco {
namespace {

std::vector<TokenFinder::Token> Numbered(
    const std::vector<std::string>& markers) {
  std::vector<TokenFinder::Token> tokens;
  tokens.reserve(markers.size());
  for (const std::string& marker : markers) {
    tokens.push_back(
        {.text = marker, .id = static_cast<int32_t>(tokens.size())});
  }
  return tokens;
}

}  // namespace

MarkerFinder::MarkerFinder(const Tokenizer& tokenizer)
    : markers_(tokenizer.special_tokens()), finder_(Numbered(markers_)) {}

std::string MarkerFinder::Warning(absl::string_view text) const {
  int32_t first = -1;
  finder_.Split(
      text, [](absl::string_view) {},
      [&](int32_t index) {
        if (first < 0) first = index;
      });
  if (first < 0) return "";
  return absl::StrCat(Printable(markers_[first]),
                      " is encoded as ordinary text, not as the special token");
}

}  // namespace diloco
