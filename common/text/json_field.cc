#include "common/text/json_field.h"

#include <charconv>
#include <cstdint>
#include <cstring>
#include <utility>

namespace diloco {
namespace {

// Returns how many bytes at the start of `text` stand for themselves in a
// string: all but quotes, backslashes and control characters.
size_t CountLiteralBytes(std::string_view text) {
  constexpr uint64_t kOnes = 0x0101010101010101;
  size_t at = 0;
  for (uint64_t word = 0; at + sizeof(word) <= text.size();
       at += sizeof(word)) {
    std::memcpy(&word, text.data() + at, sizeof(word));
    // An ASCII byte that is less than what is subtracted gets its top bit set.
    const uint64_t less = (word - (kOnes * ' ')) |
                          ((word ^ (kOnes * '"')) - kOnes) |
                          ((word ^ (kOnes * '\\')) - kOnes);
    if ((less & ~word & (kOnes * 0x80)) != 0) break;
  }
  while (at < text.size() && static_cast<uint8_t>(text[at]) >= ' ' &&
         text[at] != '"' && text[at] != '\\')
    ++at;
  return at;
}

void AppendAsUtf8(uint32_t code, std::string& out) {
  if (code < 0x80) return out.push_back(static_cast<char>(code));
  const int following = 1 + (code >= 0x800 ? 1 : 0) + (code >= 0x10000 ? 1 : 0);
  out.push_back(
      static_cast<char>((0xFF80U >> following) | (code >> (6 * following))));
  for (int i = following - 1; i >= 0; --i)
    out.push_back(static_cast<char>(0x80U | ((code >> (6 * i)) & 0x3FU)));
}

// Each method consumes what it is named after, and returns whether it could.
class JsonFieldScanner {
 public:
  explicit JsonFieldScanner(std::string_view line) : rest_(line) {}

  std::optional<std::string> Scan(std::string_view field) {
    if (!Token('{') || !Members(field, 0)) return std::nullopt;
    SkipSpace();
    if (!rest_.empty()) return std::nullopt;
    return std::move(text_);
  }

 private:
  static constexpr int kMaxDepth = 64;

  bool Literal(std::string_view word) {
    if (!rest_.starts_with(word)) return false;
    rest_.remove_prefix(word.size());
    return true;
  }
  void SkipSpace() {
    while (Literal(" ") || Literal("\t")) continue;
  }
  bool Token(char token) {
    SkipSpace();
    return Literal(std::string_view(&token, 1));
  }
  bool Digits(size_t max_count) {
    size_t count = 0;
    while (count < rest_.size() && rest_[count] >= '0' && rest_[count] <= '9')
      ++count;
    rest_.remove_prefix(count);
    return count > 0 && count <= max_count;
  }

  // With these few digits, no number is too large for the library.
  bool Number() {
    constexpr size_t kMaxDigits = 100;
    Literal("-");
    if (!Literal("0") && !Digits(kMaxDigits)) return false;
    if (Literal(".") && !Digits(kMaxDigits)) return false;
    if (!Literal("e") && !Literal("E")) return true;
    if (!Literal("+")) Literal("-");
    return Digits(2);
  }

  bool CodeUnit(uint32_t& unit) {
    if (!Literal("\\u") || rest_.size() < 4) return false;
    const char* const begin = &rest_.front();
    rest_.remove_prefix(4);
    return std::from_chars(begin, begin + 4, unit, 16).ptr == begin + 4;
  }

  bool Escape(uint32_t& code) {
    constexpr std::string_view kLetters = "n\"\\/trbf";
    constexpr std::string_view kMeanings = "\n\"\\/\t\r\b\f";
    if (rest_.size() < 2 || rest_[0] != '\\') return false;
    if (rest_[1] != 'u') {
      const size_t letter = kLetters.find(rest_[1]);
      if (letter == std::string_view::npos) return false;
      code = static_cast<uint8_t>(kMeanings[letter]);
      rest_.remove_prefix(2);
      return true;
    }
    if (!CodeUnit(code)) return false;
    if (code < 0xD800 || code > 0xDFFF) return true;
    uint32_t low = 0;
    if (code >= 0xDC00 || !CodeUnit(low) || low < 0xDC00 || low > 0xDFFF)
      return false;
    code = 0x10000 + ((code - 0xD800) << 10) + (low - 0xDC00);
    return true;
  }

  // Appends the characters to `out`, unless that is null.
  bool String(std::string* out) {
    if (!Token('"')) return false;
    while (true) {
      if (!rest_.starts_with('\\')) {
        const size_t count = CountLiteralBytes(rest_);
        if (out != nullptr) out->append(rest_.substr(0, count));
        rest_.remove_prefix(count);
        if (Literal("\"")) return true;
      }
      uint32_t code = 0;
      if (!Escape(code)) return false;
      if (out != nullptr) AppendAsUtf8(code, *out);
    }
  }

  bool Value(int depth) {
    if (depth > kMaxDepth) return false;
    if (Token('{')) return Members("", depth);
    if (rest_.starts_with('"')) return String(nullptr);
    if (!Literal("["))
      return Literal("null") || Literal("true") || Literal("false") || Number();
    if (Token(']')) return true;
    while (Value(depth + 1)) {
      if (!Token(',')) return Token(']');
    }
    return false;
  }

  // Reads an object after its brace. An empty `field` wants none of its keys.
  bool Members(std::string_view field, int depth) {
    if (Token('}')) return true;
    const std::string_view outer = field.substr(0, field.find('.'));
    bool is_found = false;
    for (std::string key; String(&key) && Token(':'); key.clear()) {
      if (field.empty() || (key != field && key != outer)) {
        if (!Value(depth + 1)) return false;
      } else {
        if (std::exchange(is_found, true) || depth > kMaxDepth) return false;
        if (key == field) {
          text_.emplace(std::string()).reserve(rest_.size());
          if (!String(&*text_)) return false;
        } else if (!Token('{') ||
                   !Members(field.substr(outer.size() + 1), depth + 1)) {
          return false;
        }
      }
      if (!Token(',')) return Token('}');
    }
    return false;
  }

  std::string_view rest_;
  std::optional<std::string> text_;
};

}  // namespace

std::optional<std::string> ScanJsonField(std::string_view line,
                                         std::string_view field) {
  return JsonFieldScanner(line).Scan(field);
}

}  // namespace diloco
