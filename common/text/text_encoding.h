// Converts text from other encodings to UTF-8, for DocumentReader.
#ifndef COMMON_TEXT_TEXT_ENCODING_H_
#define COMMON_TEXT_TEXT_ENCODING_H_

#include <memory>
#include <string>

#include "absl/status/statusor.h"
#include "absl/strings/string_view.h"
#include "common/text/text_source.h"

namespace diloco {

// Returns the encoding that the byte order mark of `head` indicates, or else
// `otherwise`. Returns "" for UTF-8.
std::string EncodingOf(absl::string_view head, const std::string& otherwise);

// Returns `head` and the rest of `source` in UTF-8. Bytes that `encoding` does
// not allow become 0xFF, so that CheckDecoded refuses the record that has them.
// `encoding` is a name that iconv knows, and `path` is the file in messages.
// Without `flushes`, an encoding with combining marks may lose its last letter,
// as it does in recipes of formats 1 to 3.
absl::StatusOr<std::unique_ptr<TextSource>> DecodeText(
    const std::string& path, const std::string& encoding, bool flushes,
    std::string head, std::unique_ptr<TextSource> source);

// Returns the bytes of a code unit of UTF-16 or UTF-32, and otherwise 0.
int UnitBytesOf(const std::string& encoding);

}  // namespace diloco

#endif  // COMMON_TEXT_TEXT_ENCODING_H_
