// Continuous text is read in passages, so that memory stays bounded and several
// workers can share a file. Every passage but the first begins shortly after a
// multiple of kPassageBytes, at a place that depends only on the kCutBytes from
// there on. A reader that starts in mid-file therefore finds the same passages.
#ifndef COMMON_TEXT_PASSAGES_H_
#define COMMON_TEXT_PASSAGES_H_

#include <string>
#include <vector>

#include "common/tokenizer/tokenizer.h"

namespace diloco {

inline constexpr uint64_t kPassageBytes = 16 << 10;
inline constexpr uint64_t kCutBytes = 1 << 10;

// Returns where to cut `text`, which has kCutBytes. The cut never splits a
// character, a CRLF or a marker such as <|endoftext|>.
size_t FindPassageCut(absl::string_view text);

// Returns `passage` without the lines that have invalid UTF-8. `begins` says
// that it is the first of its file.
std::string WithoutInvalidLines(absl::string_view passage, bool begins);

// Encodes text from the middle of a document, without the space that some
// tokenizers put in front of a text.
absl::StatusOr<std::vector<int32_t>> EncodeContinuation(
    const Tokenizer& tokenizer, absl::string_view text);

}  // namespace diloco

#endif  // COMMON_TEXT_PASSAGES_H_
