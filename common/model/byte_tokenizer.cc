#include "common/model/byte_tokenizer.h"

#include "absl/strings/str_format.h"

namespace diloco {

std::string ByteTokenizerJson() {
  constexpr char kByteLevel[] =
      R"({"type": "ByteLevel", "add_prefix_space": false, )"
      R"("trim_offsets": false, "use_regex": false})";
  // ByteLevel spells the invisible bytes with the letters from U+0100 on.
  std::string vocab;
  int next_letter = 0x100;
  for (int byte = 0; byte < kByteVocab; ++byte) {
    const bool visible =
        (byte > 0x20 && byte < 0x7f) || (byte > 0xa0 && byte != 0xad);
    absl::StrAppendFormat(&vocab, R"(%s"\u%04x": %d)", byte == 0 ? "" : ", ",
                          visible ? byte : next_letter++, byte);
  }
  return absl::StrFormat(
      R"({"version": "1.0", "added_tokens": [], "normalizer": null, )"
      R"("pre_tokenizer": %s, "post_processor": null, "decoder": %s, )"
      R"("model": {"type": "BPE", "vocab": {%s}, "merges": []}})",
      kByteLevel, kByteLevel, vocab);
}

bool HasByteTokenizer(FileSystem* fs, const std::string& dir) {
  const std::string json = ByteTokenizerJson();
  return ReadFile(fs, JoinPath(dir, "tokenizer.json"), json.size())
             .value_or("") == json;
}

}  // namespace diloco
