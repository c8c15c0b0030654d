#include "common/corpus/text_pages.h"

#include <zstd.h>

#include <algorithm>
#include <optional>
#include <utility>
#include <vector>

#include "common/base/little_endian.h"
#include "common/base/status_macros.h"
#include "common/base/utf8.h"
#include "common/text/passages.h"

namespace diloco {
namespace {

constexpr uint8_t kFlagHeading = 1;
constexpr uint8_t kFlagIds = 2;
constexpr uint8_t kFlagBad = 4;
constexpr uint8_t kFlagNull = 8;
constexpr uint8_t kFlagContinuous = 16;
constexpr uint8_t kFlagBegins = 32;
constexpr uint8_t kFlagEnds = 64;
constexpr uint8_t kFlagNul = 128;  // DocumentText::has_nul

static_assert(kMaxTextFrameBytes >= ZSTD_COMPRESSBOUND(kTextPageBytes));

void AppendSized(std::string* out, absl::string_view bytes) {
  AppendLe<uint32_t>(out, static_cast<uint32_t>(bytes.size()));
  out->append(bytes.data(), bytes.size());
}

// Returns the token ids of a record in the place of its text.
absl::StatusOr<DocumentText> IdBytesOf(DocumentRecord record, DocumentForm form,
                                       const std::string& field) {
  ASSIGN_OR_RETURN(const std::vector<int64_t> ids,
                   IdsOf(std::move(record), form, field));
  DocumentText out;
  for (const int64_t id : ids) AppendLe<int64_t>(&out.text, id);
  return out;
}

absl::Status MalformedPage() {
  return absl::DataLossError("the coordinator sent a malformed page of text");
}

// Reads across the pages of a piece, and fetches them as they are needed.
class PageReader {
 public:
  explicit PageReader(const ReadPage& read) : read_(read) {}

  absl::StatusOr<bool> HasMore() {
    if (at_ < page_.size()) return true;
    if (next_page_ > 0 && page_.size() < kTextPageBytes) return false;
    ASSIGN_OR_RETURN(const std::string frame, read_(next_page_++));
    page_.resize(kTextPageBytes);
    const size_t bytes =
        ZSTD_decompress(page_.data(), page_.size(), frame.data(), frame.size());
    if (frame.empty() || ZSTD_isError(bytes) != 0) return MalformedPage();
    page_.resize(bytes);
    at_ = 0;
    return bytes > 0;
  }

  template <typename T>
  absl::StatusOr<T> TakeNumber() {
    ASSIGN_OR_RETURN(const std::string bytes, Take(sizeof(T)));
    return LoadLe<T>(bytes.data());
  }

  absl::StatusOr<std::string> TakeSized() {
    ASSIGN_OR_RETURN(const uint32_t bytes, TakeNumber<uint32_t>());
    return Take(bytes);
  }

 private:
  absl::StatusOr<std::string> Take(size_t bytes) {
    std::string out;
    while (out.size() < bytes) {
      ASSIGN_OR_RETURN(const bool more, HasMore());
      if (!more) return MalformedPage();
      const size_t some = std::min(bytes - out.size(), page_.size() - at_);
      out.append(page_, at_, some);
      at_ += some;
    }
    return out;
  }

  const ReadPage read_;
  uint32_t next_page_ = 0;
  std::string page_;
  size_t at_ = 0;
};

absl::StatusOr<EncodedDocument> EncodeSentDocument(
    uint8_t flags, PageReader& pages, const DocumentEncoder& encoder) {
  DocumentRecord record;
  record.null = (flags & kFlagNull) != 0;
  record.begins = (flags & kFlagBegins) != 0;
  record.ends = (flags & kFlagEnds) != 0;
  ASSIGN_OR_RETURN(record.line, pages.TakeNumber<uint64_t>());
  ASSIGN_OR_RETURN(std::string content, pages.TakeSized());
  if ((flags & kFlagBad) != 0) {
    record.problem = std::move(content);
  } else if ((flags & kFlagIds) != 0) {
    for (size_t i = 0; i < content.size() / sizeof(int64_t); ++i)
      record.ids.push_back(LoadLe<int64_t>(&content[i * sizeof(int64_t)]));
  } else {
    record.content = std::move(content);
  }
  // The cell of a table is the form that needs no further extraction.
  EncodedDocument document =
      encoder.Encode(std::move(record), (flags & kFlagContinuous) != 0
                                            ? DocumentForm::kContinuous
                                            : DocumentForm::kTable);
  document.has_nul = (flags & kFlagNul) != 0;
  return document;
}

}  // namespace

void PageWriter::AddHeading(const DocumentReader& reader) {
  AppendLe<uint8_t>(&bytes_, kFlagHeading);
  AppendSized(&bytes_, reader.path());
  AppendSized(&bytes_, reader.note());
}

absl::Status PageWriter::AddDocument(DocumentRecord record, DocumentForm form,
                                     const std::string& field, bool token_ids,
                                     uint64_t& line) {
  line = record.line;
  int flags = (token_ids ? kFlagIds : 0) | (record.null ? kFlagNull : 0) |
              (form == DocumentForm::kContinuous ? kFlagContinuous : 0) |
              (record.begins ? kFlagBegins : 0) | (record.ends ? kFlagEnds : 0);
  // The good lines of a bad passage follow it, for a worker with `skip_bad`.
  std::optional<DocumentRecord> rest;
  if (form == DocumentForm::kContinuous &&
      FindInvalidUtf8(record.content).has_value()) {
    rest = record;
    rest->content = WithoutInvalidLines(record.content, record.begins);
  }
  absl::StatusOr<DocumentText> sent =
      token_ids ? IdBytesOf(std::move(record), form, field)
                : TextOf(std::move(record), form, field, &line);
  absl::Status status = sent.status();
  if (!status.ok()) {
    // The cause may list the keys of the record, which can be data too.
    flags |= kFlagBad;
    sent = DocumentText{"a bad record; the coordinator's log has the cause"};
  }
  if (sent->has_nul) flags |= kFlagNul;
  AppendLe<uint8_t>(&bytes_, static_cast<uint8_t>(flags));
  AppendLe<uint64_t>(&bytes_, line);
  AppendSized(&bytes_, sent->text);
  if (uint64_t unused = 0; rest.has_value() && !rest->content.empty())
    AddDocument(*std::move(rest), form, field, token_ids, unused).IgnoreError();
  return status;
}

std::string PageWriter::TakePage() {
  std::string page = bytes_.substr(taken_, kTextPageBytes);
  taken_ += page.size();
  if (!HasFullPage()) {
    bytes_.erase(0, std::exchange(taken_, 0));
    bytes_.shrink_to_fit();
  }
  return page;
}

absl::StatusOr<std::string> CompressPage(const std::string& page) {
  std::string frame(ZSTD_compressBound(page.size()), '\0');
  const size_t bytes = ZSTD_compress(frame.data(), frame.size(), page.data(),
                                     page.size(), ZSTD_CLEVEL_DEFAULT);
  if (ZSTD_isError(bytes) != 0)
    return absl::ResourceExhaustedError(ZSTD_getErrorName(bytes));
  return frame.substr(0, bytes);
}

absl::Status EncodePages(ReadPage read, DocumentEncoder& encoder,
                         DocumentEncoder::Take take) {
  PageReader pages(read);
  std::string path;
  for (bool more = true; more;) {
    ASSIGN_OR_RETURN(more, pages.HasMore());
    if (!more) break;
    ASSIGN_OR_RETURN(const uint8_t flags, pages.TakeNumber<uint8_t>());
    if (flags == kFlagHeading) {
      encoder.EndInput(path);
      ASSIGN_OR_RETURN(path, pages.TakeSized());
      ASSIGN_OR_RETURN(const std::string note, pages.TakeSized());
      encoder.NoteOfReader(path, note);
      continue;
    }
    ASSIGN_OR_RETURN(const EncodedDocument document,
                     EncodeSentDocument(flags, pages, encoder));
    ASSIGN_OR_RETURN(const bool used, encoder.Admit(path, document));
    if (!used) continue;
    ASSIGN_OR_RETURN(more, take(document));
  }
  encoder.EndInput(path);
  return absl::OkStatus();
}

}  // namespace diloco
