// Turns documents into token ids. Every reader of text goes through here, so
// that training and evaluation see the same tokens.
#ifndef COMMON_TEXT_DOCUMENT_ENCODER_H_
#define COMMON_TEXT_DOCUMENT_ENCODER_H_

#include <atomic>
#include <functional>
#include <optional>
#include <set>
#include <string>
#include <vector>

#include "absl/functional/function_ref.h"
#include "common/text/documents.h"
#include "common/text/marker_finder.h"
#include "common/tokenizer/tokenizer.h"

namespace diloco {

inline constexpr int32_t kUint16Ids = 65536;

struct EncodeOptions : TextOptions {
  // `field` holds token ids. The tokenizer "bytes" then stands for none.
  bool token_ids = false;
  std::string tokenizer_file = kBytesTokenizer;
  // The option that the tokenizer was opened with.
  bool special_tokens = false;
  // The id behind each document; unset: the tokenizer's own.
  std::optional<int32_t> separator;
  std::optional<int32_t> bos;        // The id in front of each document.
  std::optional<TokenFormat> dtype;  // Unset: what the tokenizer's size needs.
  bool find_all_markers = false;  // Otherwise, the search ends with the first.
  bool skip_bad = false;          // Malformed records are left out.
  // The sorted fingerprints of validation documents, which are left out.
  std::vector<uint64_t> held_out;
  // Unless this is 0, `held_out` also names excerpts of this length.
  uint32_t excerpt_tokens = 0;
  // Receives what the user should know, one call at a time.
  std::function<void(const std::string&)> on_note = [](const std::string&) {};
};

// Says what surrounds a document, in the user's words.
struct Framing {
  std::string separator = "";
  std::optional<bool> bos = {};      // Unset: as the tokenizer starts a prompt.
  bool sets_special_tokens = false;  // The user has given either value.
};
// Sets `options.separator` and `options.bos`.
absl::Status ResolveFraming(const Tokenizer& tokenizer, const Framing& framing,
                            EncodeOptions& options);

struct EncodedDocument {
  DocumentForm form = DocumentForm::kParagraphs;
  uint64_t line = 0;
  bool null = false;
  absl::Status status;
  bool has_nul = false;  // See DocumentText::has_nul.
  std::string marker_warning;
  uint64_t text_bytes = 0;
  StoredRow stored;          // For a compressed file, after decompression.
  std::vector<int32_t> ids;  // Empty: the record is blank.
  bool has_separator_inside = false;
  // The file has more text before or after this document.
  bool is_passage = false;
  bool is_held_out = false;

  // Returns what validation may hold out: all of a short document, and
  // otherwise excerpts, which spare its first and last token.
  std::vector<absl::Span<const int32_t>> Excerpts(uint32_t tokens) const;
};

uint64_t FingerprintOfIds(absl::Span<const int32_t> ids);
// Returns fingerprints for EncodeOptions::held_out by which a copy of `ids` is
// found anywhere in continuous text. Recipes store them, so they must not
// change.
std::vector<uint64_t> FingerprintsOfPassage(absl::Span<const int32_t> ids);

// Encode is thread-safe. The other methods take the documents in their order,
// one call at a time.
class DocumentEncoder {
 public:
  // Both arguments must outlive this object.
  DocumentEncoder(const Tokenizer& tokenizer, const EncodeOptions& options);

  std::optional<int32_t> separator() const { return separator_; }
  // Returns 0 if token ids come without their tokenizer.
  int32_t vocab() const { return vocab_; }

  EncodedDocument Encode(DocumentRecord record, DocumentForm form) const;
  // Returns whether the document is to be used, and reports what is odd about
  // it. A malformed one is an error, unless `skip_bad` is set.
  absl::StatusOr<bool> Admit(const std::string& path,
                             const EncodedDocument& document);
  // Reports each distinct note of a reader once.
  void NoteOfReader(const std::string& path, const std::string& note);
  // Reports the blank records since the last call.
  void EndInput(const std::string& path);

  // Does all of that for the rest of `reader`, until `take` returns false.
  using Take = absl::FunctionRef<absl::StatusOr<bool>(const EncodedDocument&)>;
  absl::Status EncodeAll(DocumentReader& reader, Take take);

  // Returns the number of records that were left out.
  uint64_t& skipped() { return skipped_; }

 private:
  absl::Status EncodeRecord(DocumentRecord record, DocumentForm form,
                            EncodedDocument* document) const;
  absl::Status CopyIds(DocumentRecord record, DocumentForm form,
                       EncodedDocument* document) const;
  absl::Status AppendText(absl::string_view text, bool begins, bool ends,
                          EncodedDocument* document) const;
  void Frame(absl::Span<const int32_t> ids, bool begins, bool ends,
             EncodedDocument* document) const;
  void Withhold(EncodedDocument* document) const;

  const Tokenizer& tokenizer_;
  const EncodeOptions& options_;
  const std::optional<int32_t> separator_;
  const int32_t vocab_;
  const MarkerFinder markers_;
  // Finds the tokens that end a document in continuous text.
  const TokenFinder end_markers_;
  std::atomic<bool> find_markers_;  // Until one has been reported.
  std::set<std::string> reader_notes_;
  BlankRecords blank_;
  uint64_t skipped_ = 0;
};

}  // namespace diloco

#endif  // COMMON_TEXT_DOCUMENT_ENCODER_H_
