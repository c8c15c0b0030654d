// The compiled normalisation rules of a SentencePiece model, as tokenizer.json
// carries them in a Precompiled normalizer. Used by text_normalizer.
#ifndef COMMON_TOKENIZER_CHARSMAP_H_
#define COMMON_TOKENIZER_CHARSMAP_H_

#include <cstdint>
#include <optional>
#include <string>
#include <vector>

#include "absl/status/statusor.h"
#include "absl/strings/string_view.h"

namespace diloco {

// Thread-safe.
class Charsmap {
 public:
  // The bytes: u32 size of a trie, the trie (a double array of u32 as
  // darts-clone writes it), then texts that end with a NUL. INVALID_ARGUMENT
  // when damaged.
  static absl::StatusOr<Charsmap> Parse(absl::string_view bytes);

  // Appends UTF-8 `text` with the rules applied as Hugging Face does it (crate
  // spm_precompiled): to a grapheme cluster of less than 6 bytes, else to each
  // character; of the rules that a piece begins with the shortest replaces all
  // of it.
  void Apply(absl::string_view text, std::string* out) const;

 private:
  // Absent: no rule.
  std::optional<absl::string_view> Find(absl::string_view piece) const;

  std::vector<uint32_t> trie_;
  std::string texts_;
};

}  // namespace diloco

#endif  // COMMON_TOKENIZER_CHARSMAP_H_
