#include "common/config/expand.h"

#include <cstdlib>

#include "absl/strings/ascii.h"
#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"

namespace diloco {

absl::StatusOr<std::string> ExpandVariables(absl::string_view text) {
  if (text == "~" || absl::StartsWith(text, "~/"))
    return ExpandVariables(absl::StrCat("${HOME}", text.substr(1)));
  std::string out;
  for (size_t at = 0; at < text.size();) {
    if (text[at] != '$') {
      out += text[at++];
      continue;
    }
    const bool braces = text.substr(at + 1, 1) == "{";
    const size_t first = at + (braces ? 2 : 1);
    size_t end = first;
    while (end < text.size() &&
           (absl::ascii_isalnum(text[end]) || text[end] == '_'))
      ++end;
    const std::string name(text.substr(first, end - first));
    if (braces && (name.empty() || text.substr(end, 1) != "}")) {
      return absl::InvalidArgumentError("a variable is written ${NAME}");
    }
    const char* value = std::getenv(name.c_str());
    if (value != nullptr && *value != '\0') {
      out += value;
    } else if (braces || (at == 0 && !name.empty())) {
      return absl::InvalidArgumentError(
          absl::StrCat("the environment variable ", name, " is not set"));
    } else {
      absl::StrAppend(&out, "$", name);
    }
    at = end + (braces ? 1 : 0);
  }
  return out;
}

}  // namespace diloco
