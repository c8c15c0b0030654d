// Defines the form in which a local text travels from the coordinator to a
// worker. It is never stored.
//
//   piece    = (heading document*)*     There is a heading for each file.
//   heading  = flags:u8 path:string note:string
//   document = flags:u8 line:u64 content:string
//   string   = bytes:u32 byte*
//
// The content is the document's text, its token ids as i64, or the reason why
// it is bad. A piece is cut into pages of kTextPageBytes, and ends with a
// shorter one. Each page travels as one Zstandard frame.
#ifndef COMMON_CORPUS_TEXT_PAGES_H_
#define COMMON_CORPUS_TEXT_PAGES_H_

#include <cstdint>
#include <string>

#include "absl/functional/function_ref.h"
#include "absl/status/statusor.h"
#include "common/text/document_encoder.h"

namespace diloco {

inline constexpr uint64_t kTextPageBytes = 1 << 20;
// A page that does not compress grows a little.
inline constexpr uint64_t kMaxTextFrameBytes = kTextPageBytes + (8 << 10);

// Collects the documents of a piece, and cuts them into pages.
class PageWriter {
 public:
  void AddHeading(const DocumentReader& reader);
  // Adds only what the run trains on: the text of `field`, or its token ids. If
  // the record is bad, the page says just that, and the result has the cause.
  // `line` receives the line of the record, or of its first invalid byte.
  absl::Status AddDocument(DocumentRecord record, DocumentForm form,
                           const std::string& field, bool token_ids,
                           uint64_t& line);

  bool HasFullPage() const { return bytes_.size() - taken_ >= kTextPageBytes; }
  // Returns the next page, which is the last one unless HasFullPage was true.
  std::string TakePage();

 private:
  std::string bytes_;
  size_t taken_ = 0;
};

absl::StatusOr<std::string> CompressPage(const std::string& page);

// Returns the frame of the page with this number.
using ReadPage = absl::FunctionRef<absl::StatusOr<std::string>(uint32_t page)>;

// Passes the documents of a piece to `take`, as DocumentEncoder::EncodeAll
// would for its files. Returns DATA_LOSS for a page that is malformed.
absl::Status EncodePages(ReadPage read, DocumentEncoder& encoder,
                         DocumentEncoder::Take take);

}  // namespace diloco

#endif  // COMMON_CORPUS_TEXT_PAGES_H_
