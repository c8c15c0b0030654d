#include "common/base/utf8.h"

#include <utf8proc.h>

#include <algorithm>
#include <cstdint>
#include <cstring>
#include <utility>

#include "absl/strings/str_cat.h"

namespace diloco {

size_t Utf8Length(absl::string_view bytes) {
  // The tokenizers call this for each character, and most of those are ASCII.
  if (bytes.empty() || static_cast<uint8_t>(bytes[0]) < 0x80) return 1;
  utf8proc_int32_t character = 0;
  const utf8proc_ssize_t length =
      utf8proc_iterate(reinterpret_cast<const utf8proc_uint8_t*>(bytes.data()),
                       static_cast<utf8proc_ssize_t>(bytes.size()), &character);
  return length < 0 ? 0 : static_cast<size_t>(length);
}

namespace {

// Bytes of the sequence that breaks off at the start of `bytes`, at least 1:
// as many as some good sequence begins with. utf8proc does not report this.
size_t BrokenLength(absl::string_view bytes) {
  for (size_t length = std::min<size_t>(bytes.size(), 3); length > 1;
       --length) {
    for (const char* rest : {"\x80", "\x80\x80"}) {
      const std::string whole = absl::StrCat(bytes.substr(0, length), rest);
      if (Utf8Length(whole) == whole.size()) return length;
    }
  }
  return 1;
}

}  // namespace

std::optional<size_t> FindInvalidUtf8(absl::string_view text) {
  size_t at = 0;
  while (at < text.size()) {
    // Eight at a time: most text is ASCII for long stretches.
    uint64_t word = 0;
    if (at + sizeof(word) <= text.size()) {
      std::memcpy(&word, text.data() + at, sizeof(word));
      if ((word & 0x8080808080808080) == 0) {
        at += sizeof(word);
        continue;
      }
    }
    const size_t length = Utf8Length(text.substr(at));
    if (length == 0) return at;
    at += length;
  }
  return std::nullopt;
}

size_t ReplaceInvalidUtf8(std::string* text) {
  std::optional<size_t> bad = FindInvalidUtf8(*text);
  if (!bad.has_value()) return 0;
  std::string out;
  out.reserve(text->size() + 16);
  size_t count = 0;
  absl::string_view rest = *text;
  while (bad.has_value()) {
    out.append(rest.data(), *bad);
    out.append("\xEF\xBF\xBD");
    ++count;
    rest.remove_prefix(*bad + BrokenLength(rest.substr(*bad)));
    bad = FindInvalidUtf8(rest);
  }
  out.append(rest.data(), rest.size());
  *text = std::move(out);
  return count;
}

std::string Printable(absl::string_view text) {
  std::string out;
  while (!text.empty()) {
    const size_t length = Utf8Length(text);
    const auto byte = [&](size_t i) { return static_cast<uint8_t>(text[i]); };
    const bool control =
        byte(0) < 0x20 || byte(0) == 0x7f ||
        (length == 2 && byte(0) == 0xc2 && byte(1) < 0xa0) ||
        // U+202A to U+202E and U+2066 to U+2069.
        (length == 3 && byte(0) == 0xe2 &&
         ((byte(1) == 0x80 && byte(2) >= 0xaa && byte(2) <= 0xae) ||
          (byte(1) == 0x81 && byte(2) >= 0xa6 && byte(2) <= 0xa9)));
    const size_t taken = length == 0 ? 1 : length;
    for (size_t i = 0; i < taken; ++i) {
      if (length == 0 || control) {
        absl::StrAppend(&out, "\\x", absl::Hex(byte(i), absl::kZeroPad2));
      } else {
        out += text[i];
      }
    }
    text.remove_prefix(taken);
  }
  return out;
}

absl::string_view AsUtf8(absl::string_view text, std::string* repaired) {
  if (!FindInvalidUtf8(text).has_value()) return text;
  *repaired = std::string(text);
  ReplaceInvalidUtf8(repaired);
  return *repaired;
}

}  // namespace diloco
