// The model of a tokenizer: from a word to its ids, by merges (byte-pair
// encoding) or by the best sum of scores (Unigram); and the cache that makes it
// fast, as most words of a text are few. Used by hugging_face_tokenizer and,
// the cache, by sentencepiece_tokenizer.
#ifndef COMMON_TOKENIZER_WORD_ENCODER_H_
#define COMMON_TOKENIZER_WORD_ENCODER_H_

#include <array>
#include <cstdint>
#include <memory>
#include <string>
#include <vector>

#include "absl/functional/function_ref.h"
#include "absl/strings/string_view.h"
#include "common/model/hf_tokenizer.h"
#include "common/model/sentencepiece_model.h"

namespace diloco {

// Thread-safe.
class WordEncoder {
 public:
  virtual ~WordEncoder() = default;
  // Appends the ids of a word in UTF-8.
  virtual void Encode(absl::string_view word,
                      std::vector<int32_t>* ids) const = 0;
  // Whether a text may be cut before each blank (as kSpaceLetter) that follows
  // another character, with the same ids: no merge reaches across.
  virtual bool CutsAtSpaces() const = 0;
};

std::unique_ptr<WordEncoder> MakeWordEncoder(const HfTokenizer& tokenizer);
// Of text that the model has normalised, with kSpaceLetter for blanks. Absent
// for what only the library does: symbols in their own right, pieces that are
// split again, words and characters as pieces.
std::unique_ptr<WordEncoder> MakeWordEncoder(const SentencePieceModel& model);

// Calls `word` for the parts of `text` between such places.
void CutAtSpaces(absl::string_view text,
                 absl::FunctionRef<void(absl::string_view)> word);

// Ids of the words seen last. One thread.
class WordCache {
 public:
  WordCache() : entries_(kEntries) {}

  // Appends the ids; those of a word that is not there come from `encode`.
  void Encode(
      absl::string_view word, std::vector<int32_t>* ids,
      absl::FunctionRef<void(absl::string_view, std::vector<int32_t>*)> encode);

 private:
  static constexpr size_t kEntries = 1 << 15;
  static constexpr size_t kWordBytes = 31;
  static constexpr size_t kIds = 7;
  // A line of the CPU's cache.
  struct alignas(64) Entry {
    // The word and zeros, its length in the last byte; 0: an empty entry.
    std::array<uint64_t, 4> key{};
    std::array<int32_t, kIds> ids{};
    int32_t count = 0;
  };

  std::vector<Entry> entries_;
};

}  // namespace diloco

#endif  // COMMON_TOKENIZER_WORD_ENCODER_H_
