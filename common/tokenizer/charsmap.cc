#include "common/tokenizer/charsmap.h"

#include <utf8proc.h>

#include "absl/strings/str_cat.h"
#include "common/base/little_endian.h"
#include "common/base/utf8.h"

namespace diloco {
namespace {

constexpr size_t kLongestCluster = 5;

// A unit of darts-clone's array: where its children lie, and its letter.
uint32_t OffsetOf(uint32_t unit) {
  return (unit >> 10) << ((unit & (1u << 9)) >> 6);
}
uint32_t LabelOf(uint32_t unit) { return unit & ((1u << 31) | 0xff); }
bool HasLeaf(uint32_t unit) { return (unit >> 8 & 1) != 0; }

utf8proc_int32_t CharacterAt(absl::string_view text) {
  utf8proc_int32_t character = 0;
  utf8proc_iterate(reinterpret_cast<const utf8proc_uint8_t*>(text.data()),
                   static_cast<utf8proc_ssize_t>(text.size()), &character);
  return character;
}

// Bytes of the grapheme cluster that `text` begins with.
size_t ClusterLength(absl::string_view text) {
  size_t end = Utf8Length(text);
  utf8proc_int32_t state = 0;
  utf8proc_int32_t last = CharacterAt(text);
  while (end < text.size()) {
    const utf8proc_int32_t next = CharacterAt(text.substr(end));
    if (utf8proc_grapheme_break_stateful(last, next, &state)) break;
    end += Utf8Length(text.substr(end));
    last = next;
  }
  return end;
}

}  // namespace

absl::StatusOr<Charsmap> Charsmap::Parse(absl::string_view bytes) {
  const size_t size = bytes.size() < 4 ? 0 : LoadLe<uint32_t>(bytes.data());
  if (size == 0 || size % 4 != 0 || size > bytes.size() - 4 ||
      FindInvalidUtf8(bytes.substr(4 + size)).has_value()) {
    return absl::InvalidArgumentError("the compiled rules are damaged");
  }
  Charsmap map;
  for (size_t at = 4; at < 4 + size; at += 4) {
    map.trie_.push_back(LoadLe<uint32_t>(&bytes[at]));
  }
  map.texts_ = std::string(bytes.substr(4 + size));
  return map;
}

std::optional<absl::string_view> Charsmap::Find(absl::string_view piece) const {
  size_t node = OffsetOf(trie_[0]);
  for (const char c : piece) {
    const auto letter = static_cast<uint8_t>(c);
    node ^= letter;
    if (letter == 0 || node >= trie_.size() || LabelOf(trie_[node]) != letter) {
      return std::nullopt;
    }
    const uint32_t unit = trie_[node];
    node ^= OffsetOf(unit);
    if (!HasLeaf(unit)) continue;
    const size_t begin =
        node < trie_.size() ? trie_[node] & ~(1u << 31) : texts_.size();
    // Damaged rules may lead into the middle of a character.
    if (begin >= texts_.size() || (texts_[begin] & 0xC0) == 0x80) {
      return std::nullopt;
    }
    const absl::string_view rest = absl::string_view(texts_).substr(begin);
    return rest.substr(0, rest.find('\0'));
  }
  return std::nullopt;
}

void Charsmap::Apply(absl::string_view text, std::string* out) const {
  while (!text.empty()) {
    const size_t length = ClusterLength(text);
    absl::string_view cluster = text.substr(0, length);
    text.remove_prefix(length);
    if (length <= kLongestCluster) {
      if (const auto whole = Find(cluster)) {
        out->append(whole->data(), whole->size());
        continue;
      }
    }
    while (!cluster.empty()) {
      const absl::string_view one = cluster.substr(0, Utf8Length(cluster));
      const absl::string_view by = Find(one).value_or(one);
      out->append(by.data(), by.size());
      cluster.remove_prefix(one.size());
    }
  }
}

}  // namespace diloco
