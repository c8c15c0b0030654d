// A SentencePiece model file (tokenizer.model) read without the library: what
// an export needs to describe the same tokenizer to Hugging Face tools.
#ifndef COMMON_MODEL_SENTENCEPIECE_MODEL_H_
#define COMMON_MODEL_SENTENCEPIECE_MODEL_H_

#include <cstdint>
#include <string>
#include <vector>

#include "absl/status/statusor.h"
#include "absl/strings/string_view.h"
#include "common/model/hf_tokenizer.h"

namespace diloco {

// SentencePiece's letter for a blank.
inline constexpr absl::string_view kSpaceLetter = "\u2581";

struct SentencePieceModel {
  // Numbers as in sentencepiece_model.proto.
  enum class Type {
    kNormal = 1,
    kUnknown = 2,
    kControl = 3,
    kUserDefined = 4,
    kUnused = 5,
    kByte = 6,
  };
  enum class Algorithm { kUnigram = 1, kBpe = 2, kWord = 3, kChar = 4 };
  struct Piece {
    std::string text;
    float score = 0;
    Type type = Type::kNormal;
  };

  std::vector<Piece> pieces;  // By id.
  Algorithm algorithm = Algorithm::kUnigram;
  bool byte_fallback = false;
  // -1: there is none.
  int32_t unk_id = 0;
  int32_t bos_id = 1;
  int32_t eos_id = 2;
  int32_t pad_id = -1;
  bool suffix_whitespace = false;  // The space goes behind the word.
  bool add_dummy_prefix = true;
  bool remove_extra_whitespaces = true;
  bool escape_whitespaces = true;
  std::string charsmap;  // Compiled normalisation rules; empty: identity.
};

// INVALID_ARGUMENT when the bytes are no such model; `name` is the file in the
// message. Checks that ids and pieces are consistent.
absl::StatusOr<SentencePieceModel> ParseSentencePieceModel(
    const std::string& name, absl::string_view bytes);

// Every split of a piece of a BPE model into two pieces, by falling score: what
// SentencePiece joins, and in which order.
std::vector<HfTokenizer::Merge> DeriveMerges(const SentencePieceModel& model);

// Says whether the dummy prefix also follows an added token. The companion
// files of a tokenizer decide that, so a bare model leaves it unstated.
enum class PrefixAfterTokens { kUnstated, kNo, kYes };

// tokenizer.json of the same tokenizer (BPE with merges derived from the
// scores). UNIMPLEMENTED names what has no counterpart there.
absl::StatusOr<std::string> TokenizerJson(
    const SentencePieceModel& model,
    PrefixAfterTokens after_tokens = PrefixAfterTokens::kUnstated);

// Empty: there is none.
struct SpecialTokenNames {
  std::string bos, eos, pad, unk;
  bool dummy_prefix = true;  // A blank comes in front of every text.
};
SpecialTokenNames SpecialNamesOf(const SentencePieceModel& model);

// A tokenizer_config.json that goes with a tokenizer.json.
std::string TokenizerConfigJson(const SpecialTokenNames& names,
                                int64_t max_positions);

}  // namespace diloco

#endif  // COMMON_MODEL_SENTENCEPIECE_MODEL_H_
