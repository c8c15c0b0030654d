// A tokenizer.json, and behind a NUL the text to encode with it: refused, or
// ids within its size that decode to text.
#include "common/base/utf8.h"
#include "common/tokenizer/hugging_face_tokenizer.h"
#include "tests/fuzz/fuzz_input.h"

using namespace diloco;  // NOLINT

extern "C" int LLVMFuzzerTestOneInput(const uint8_t* data, size_t size) {
  const absl::string_view input = fuzz::Text(data, size);
  const size_t end = std::min(input.find('\0'), input.size());
  auto file = ParseHfTokenizer("t.json", input.substr(0, end));
  if (!file.ok()) return 0;
  const auto special = FindSpecialTokens(file->added, "", "");
  DILOCO_CHECK(special.ok());
  const auto tokenizer = MakeHuggingFaceTokenizer(
      "t.json", *std::move(file), *special, {.special_tokens = true});
  if (!tokenizer.ok()) return 0;
  for (const absl::string_view text :
       {input.substr(end),
        absl::string_view("Two  words, 12 '\u00e9\u0301\n")}) {
    const auto ids = (*tokenizer)->Encode(text);
    if (!ids.ok()) continue;
    const auto decoded = (*tokenizer)->Decode(*ids);
    DILOCO_CHECK(decoded.ok());
    DILOCO_CHECK(!FindInvalidUtf8(*decoded).has_value());
  }
  return 0;
}
