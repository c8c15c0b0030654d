#include "common/base/json_text.h"

#include <algorithm>
#include <nlohmann/json.hpp>

#include "absl/strings/ascii.h"
#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "common/base/lfs_pointer.h"
#include "common/base/status_macros.h"

namespace diloco {
namespace {

constexpr int kDeepest = 100;

}  // namespace

absl::Status CheckJsonText(absl::string_view text) {
  RETURN_IF_ERROR(RefuseLfsPointer(text));
  if (const size_t nul = text.find('\0'); nul != absl::string_view::npos) {
    return absl::InvalidArgumentError(
        absl::StrCat("not valid JSON: a NUL at byte ", nul));
  }
  // nlohmann's parser could report the depth to a callback, but it then takes
  // quadratic time for a list of objects. It also stops at a NaN, and each
  // record of the training text would be parsed twice.
  int depth = 0;
  bool in_string = false;
  for (size_t i = 0; i < text.size(); ++i) {
    const char c = text[i];
    if (in_string) {
      if (c == '\\') ++i;
      in_string = c != '"';
    } else if (c == '"') {
      in_string = true;
    } else if (c == '[' || c == '{') {
      if (++depth > kDeepest) {
        return absl::InvalidArgumentError(absl::StrCat(
            "JSON nested more than ", kDeepest, " deep at byte ", i));
      }
    } else if (c == ']' || c == '}') {
      --depth;
    }
  }
  return absl::OkStatus();
}

std::string JsonErrorPlace(absl::string_view text) {
  size_t at = 0;
  try {
    [[maybe_unused]] const auto parsed =
        nlohmann::json::parse(text.begin(), text.end());
  } catch (const nlohmann::json::parse_error& error) {
    // The line and column are only in the message, which quotes the text.
    at = std::min(error.byte - 1, text.size());
  } catch (const nlohmann::json::out_of_range&) {
    return "because a number is too large";
  }
  const absl::string_view before = text.substr(0, at);
  std::string place = "at ";
  if (absl::StrContains(text, '\n')) {
    absl::StrAppend(&place, "line ",
                    1 + std::count(before.begin(), before.end(), '\n'), ", ");
  }
  absl::StrAppend(&place, "column ", at + 1 - (before.rfind('\n') + 1));
  if (at == text.size()) return place + " (unexpected end)";
  if ((text[at] == '}' || text[at] == ']') &&
      absl::EndsWith(absl::StripTrailingAsciiWhitespace(before), ",")) {
    return place + " (remove the comma before it)";
  }
  return place;
}

std::string MaskNonFinite(absl::string_view text) {
  std::string masked(text);
  bool in_string = false;
  for (size_t i = 0; i < text.size(); ++i) {
    if (text[i] == '"') in_string = !in_string;
    if (in_string) {
      if (text[i] == '\\') ++i;
      continue;
    }
    if (text[i] != 'N' && text[i] != 'I' && text[i] != '-') continue;
    for (const absl::string_view word : {"NaN", "Infinity", "-Infinity"}) {
      if (!absl::StartsWith(text.substr(i), word)) continue;
      masked.replace(i, word.size(), word.size(), ' ');
      masked[i] = '[';
      i += word.size() - 1;
      masked[i] = ']';
      break;
    }
  }
  return masked;
}

std::string QuoteNonFinite(absl::string_view text) {
  const std::string masked = MaskNonFinite(text);
  std::string quoted;
  for (size_t i = 0; i < text.size(); ++i) {
    if (masked[i] == '[' && text[i] != '[') quoted += '"';
    quoted += text[i];
    if (masked[i] == ']' && text[i] != ']') quoted += '"';
  }
  return quoted;
}

}  // namespace diloco
