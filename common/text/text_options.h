// Defines how the files of a text are found and read.
#ifndef COMMON_TEXT_TEXT_OPTIONS_H_
#define COMMON_TEXT_TEXT_OPTIONS_H_

#include <string>

namespace diloco {

enum class DocumentForm {
  kParagraphs,  // Blank lines separate the documents.
  kLines,       // Each line is a document.
  kJsonLines,   // Each line is {"text": "..."}; also called NDJSON.
  // Each row of a Parquet, Arrow or CSV file is a document. Rows count as
  // lines.
  kTable,
  kFiles,  // Each text file is a document.
  // A document ends with its file or at an end marker. See passages.h.
  kContinuous,
};

struct TextOptions {
  // The form of a file whose name and content do not indicate another.
  DocumentForm form = DocumentForm::kParagraphs;
  // If this is false, `form` applies to every text file.
  bool detect_json = true;
  // Dots select fields of nested objects. The default is "text".
  std::string field = {};
  // The default is UTF-8, or what a byte order mark indicates.
  std::string encoding = {};
  // The split to read from a directory or pattern. The default is the training
  // split.
  std::string split = {};
  // The subset to read from a dataset card. The card names the default.
  std::string subset = {};
  // Reads a few KiB at a time, so that DocumentReader::Select cuts a compressed
  // file close to its bounds. The documents of a range depend on this option.
  bool small_reads = false;
  // Puts U+FFFD in the place of invalid UTF-8. This is only for the texts of
  // recipes in formats 1 to 3, which must keep their tokens.
  bool replaces_invalid = false;
};

}  // namespace diloco

#endif  // COMMON_TEXT_TEXT_OPTIONS_H_
