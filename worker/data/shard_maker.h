// Makes the shards of the run's text, by the recipe from the coordinator.
#ifndef WORKER_DATA_SHARD_MAKER_H_
#define WORKER_DATA_SHARD_MAKER_H_

#include <atomic>
#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "common/corpus/source_reader.h"
#include "common/protocol/text_range.h"

namespace diloco {

using ReadRunText =
    std::function<absl::StatusOr<std::string>(const TextRange&)>;

struct TextInputs {
  TokenizerFiles tokenizer;
  std::optional<TextRecipe> recipe;  // Absent in a run without data.text.
  // The content of kDocumentEndName, or "" in a run of 0.6.0.
  std::string document_end;
  bool continuous = false;      // The run has kContinuousName.
  std::string site_validation;  // The content of kSiteValidationName, or "".
  std::vector<uint64_t> validation_documents;  // See kValidationDocumentsName.
};
absl::StatusOr<TextInputs> FetchTextInputs(const ReadRunText& read);

// Shards have no header, and ids of this width.
inline constexpr TokenFormat kTextShardFormat = TokenFormat::kUint32;
std::string TextShardName(uint32_t piece);

// This class is thread-safe.
class ShardMaker {
 public:
  static absl::StatusOr<std::unique_ptr<ShardMaker>> Create(
      FileSystem* fs, std::string dir, const ReadRunText& read,
      const RetryRead& retry);

  // Asks the coordinator where the texts lie now.
  absl::Status FollowLocations(const ReadRunText& read);

  // Writes the shard of `wanted.piece`, unless an earlier process has. Returns
  // DATA_LOSS if the result differs from what the run knows of the piece.
  absl::StatusOr<TextShard> Make(const TextShard& wanted,
                                 const std::atomic<bool>& cancel);
  // Returns whether both pieces come through one reader.
  bool ShareStream(uint32_t a, uint32_t b) const;
  std::string NameOfText(uint32_t piece) const;
  const Digest& DigestOf(uint32_t piece) const { return pieces_[piece].digest; }

 private:
  struct Source {
    std::shared_ptr<const Tokenizer> tokenizer;
    EncodeOptions options;
    std::unique_ptr<SourceReader> reader;
  };

  ShardMaker(FileSystem* fs, std::string dir, TextRecipe recipe);
  absl::StatusOr<TextShard> Describe(uint32_t piece) const;
  absl::Status Write(uint32_t piece, const std::atomic<bool>& cancel);

  FileSystem* const fs_;
  const std::string dir_;
  const TextRecipe recipe_;
  const std::vector<TextPiece> pieces_;
  BlockCache cache_;
  std::vector<Source> sources_;
};

}  // namespace diloco

#endif  // WORKER_DATA_SHARD_MAKER_H_
