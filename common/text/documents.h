// Reads the documents of a text, JSON Lines, CSV, Parquet or Arrow file, one at
// a time in bounded memory.
#ifndef COMMON_TEXT_DOCUMENTS_H_
#define COMMON_TEXT_DOCUMENTS_H_

#include <cstdint>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "absl/strings/string_view.h"
#include "common/io/file_system.h"
#include "common/text/table_reader.h"
#include "common/text/text_options.h"
#include "common/text/text_source.h"

namespace diloco {

// A document as it stands in its file.
struct DocumentRecord {
  std::string content;        // The text, or an object's line.
  uint64_t line = 0;          // Its last one, from 1.
  bool null = false;          // A table has no value in this row.
  std::vector<int64_t> ids;   // Instead of `content`, from a column of ids.
  std::vector<int64_t> mask;  // The attention mask of `ids`, if there is one.
  std::string problem;        // Why this row of a table cannot be used.
  bool guessed_json = false;  // Only the content suggests JSON Lines.
  StoredRow stored = {};
  bool begins = true;  // False for a passage that follows another in its file.
  bool ends = true;    // False for a passage that another follows.
  // The encoding that the file was read in; empty for Parquet and Arrow.
  std::string encoding = {};
};

// What lies before a place in a file: of what is packed, as it was unpacked.
struct TextPlace {
  uint64_t bytes = 0;
  uint64_t lines = 0;
};

// A byte order mark at the start, CRLF or CR, blank lines and a missing last
// newline are accepted. One thread.
class DocumentReader {
 public:
  // From the beginning, or from a place() that a reader had before. The file's
  // name and content may override `options.form`.
  static absl::StatusOr<DocumentReader> Open(FileSystem* fs,
                                             const std::string& path,
                                             const TextOptions& options,
                                             const TextPlace& from = {});

  // True with the next document, empty only in a table; false at the end.
  // INVALID_ARGUMENT "file:line: reason" when it is too long.
  absl::StatusOr<bool> Next(DocumentRecord* record);
  // Limits Next to the documents that lie at about the bytes [begin, end) of a
  // file of `size` bytes. Adjacent ranges have each document exactly once. Call
  // it before Next, and again only for a later range of a reader that streams.
  absl::Status Select(uint64_t begin, uint64_t end, uint64_t size);
  // Returns whether the reader can continue with a later range.
  bool streams() const { return streams_; }
  // Estimates the bytes that a record takes in its file, after decompression.
  StoredRow StoredSizeOf(const DocumentRecord& record) const;
  // Behind the last document.
  TextPlace place() const { return {taken_, lines_}; }
  const std::string& path() const { return path_; }
  DocumentForm form() const { return form_; }
  // What the user should know about how the file is read; usually empty.
  const std::string& note() const { return note_; }
  // Read of the file as it is, for progress.
  uint64_t position() const {
    return table_ ? table_->position() : source_->position();
  }

 private:
  DocumentReader() = default;
  absl::StatusOr<bool> NextInRange(DocumentRecord* record);
  absl::StatusOr<bool> NextInFile(DocumentRecord* record);
  // The whole text with LF line ends.
  absl::StatusOr<std::string> ReadWhole();
  // The next line without its end; false at the end of the file.
  absl::StatusOr<bool> NextLine(std::string* line);
  absl::StatusOr<bool> NextRow(DocumentRecord* record);
  absl::Status SkipRows(uint64_t rows);
  absl::Status Error(const std::string& reason) const;
  // Replaces the buffer by what follows; it stays empty at the end.
  absl::Status Fill();
  // Reads until the buffer has this many unused bytes, or the text ends.
  absl::Status ReadAhead(size_t bytes);
  // Takes the text up to the cut that lies `bytes` ahead, or all that is left.
  absl::StatusOr<std::string> TakeToCut(size_t bytes);
  absl::StatusOr<bool> NextPassage(DocumentRecord* record);
  std::string WithLineFeeds(std::string text) const;
  // Opens a file that is not a binary table, and detects its form.
  absl::Status OpenText(FileSystem* fs, const TextOptions& options);
  void DetectForm(absl::string_view head, const TextOptions& options);

  std::string path_;
  DocumentForm form_ = DocumentForm::kParagraphs;
  std::unique_ptr<TextSource> source_;
  std::unique_ptr<TableReader> table_;  // Instead of source_.
  std::string note_;
  int unit_bytes_ = 0;  // Of a character in UTF-16 or UTF-32, or else 0.
  bool csv_ = false;
  std::string encoding_;  // See DocumentRecord::encoding.
  bool replaces_bytes_ = false;
  bool replaces_escapes_ = false;
  bool guessed_json_ = false;
  bool ended_ = false;
  bool cr_ends_lines_ = false;
  std::string buffer_;
  size_t buffer_at_ = 0;
  uint64_t taken_ = 0;
  uint64_t lines_ = 0;
  // These describe the selected range.
  uint64_t begin_ = 0;
  uint64_t end_ = UINT64_MAX;
  bool streams_ = false;
  bool past_end_ = false;
  std::optional<DocumentRecord> ahead_;  // A stream's document after the range.
};

// In front of some texts, and not part of them.
inline constexpr absl::string_view kByteOrderMark = "\xEF\xBB\xBF";

// Counts the records of one input that hold no text.
class BlankRecords {
 public:
  void Add(bool null) { ++(null ? nulls_ : empty_); }
  // A line for the user; empty if there were none.
  std::string Note(const std::string& path) const;

 private:
  uint64_t nulls_ = 0;
  uint64_t empty_ = 0;
};

struct DocumentText {
  std::string text;      // UTF-8; may be empty.
  bool has_nul = false;  // A NUL character has made `text` empty.
};

// Returns INVALID_ARGUMENT if the record has bytes that its encoding does not
// allow, and then sets `line`, unless that is null, to the line of the first.
absl::Status CheckDecoded(const DocumentRecord& record, DocumentForm form,
                          uint64_t* line = nullptr);

// The text of a record; `field` is the key that it has in an object, empty:
// "text". `line` is as for CheckDecoded.
// INVALID_ARGUMENT with the reason alone, which does not quote the text.
absl::StatusOr<DocumentText> TextOf(DocumentRecord record, DocumentForm form,
                                    const std::string& field,
                                    uint64_t* line = nullptr);

// The token ids of a record, without padding. Errors as TextOf.
absl::StatusOr<std::vector<int64_t>> IdsOf(DocumentRecord record,
                                           DocumentForm form,
                                           const std::string& field);

// Whether `options.field` of the file holds token ids, going by its first
// records. Standard input cannot be read twice, so there the field must be
// called input_ids.
bool HoldsTokenIds(FileSystem* fs, const std::string& path,
                   const TextOptions& options);

}  // namespace diloco

#endif  // COMMON_TEXT_DOCUMENTS_H_
