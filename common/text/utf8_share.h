// Tells damaged UTF-8 from text in another encoding.
#ifndef COMMON_TEXT_UTF8_SHARE_H_
#define COMMON_TEXT_UTF8_SHARE_H_

#include <algorithm>
#include <cstddef>

#include "absl/strings/string_view.h"
#include "common/base/utf8.h"

namespace diloco {

// Returns whether more than two thirds of the bytes beyond ASCII are
// well-formed UTF-8. Other encodings stay below half, by chance.
inline bool IsMostlyUtf8(absl::string_view bytes) {
  size_t valid = 0;
  size_t invalid = 0;
  while (!bytes.empty()) {
    const size_t length = (bytes[0] & 0x80) == 0 ? 1 : Utf8Length(bytes);
    if (length == 0) ++invalid;
    if (length > 1) valid += length;
    bytes.remove_prefix(std::max<size_t>(1, length));
  }
  return valid > 2 * invalid;
}

}  // namespace diloco

#endif  // COMMON_TEXT_UTF8_SHARE_H_
