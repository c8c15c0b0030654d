// Defines how tokenize, train-tokenizer and eval find and read their input, and
// the flags that all three have for it.
#ifndef WORKER_TOOLS_TEXT_OPTIONS_H_
#define WORKER_TOOLS_TEXT_OPTIONS_H_

#include <string>

#include "worker/tools/flags.h"

namespace diloco {

enum class DocumentForm {
  kParagraphs,  // Blank lines separate the documents.
  kLines,       // Each line is a document.
  kJsonLines,   // Each line is {"text": "..."}; also called NDJSON.
  // Each row of a Parquet, Arrow or CSV file is a document. Rows count as
  // lines.
  kTable,
};

struct TextOptions {
  // This form applies to a file whose name and content do not indicate another.
  DocumentForm form = DocumentForm::kParagraphs;
  // If this is false, `form` applies to every text file.
  bool detect_json = true;
  // Dots select fields of nested objects. The default is "text".
  std::string field = {};
  // The default is UTF-8, or what a byte order mark indicates.
  std::string encoding = {};
  // This selects a directory's split. The default is the training split.
  std::string split = {};
  // This selects a dataset card's subset. The card names the default.
  std::string subset = {};
};

// Declares the flags of TextOptions. `flags` and `options` must outlive this
// object.
class TextFlags {
 public:
  TextFlags(Flags* flags, TextOptions* options);
  // Completes the options once the flags have been parsed.
  void Finish();

 private:
  Flags* const flags_;
  TextOptions* const options_;
  bool json_lines_ = false;
};

}  // namespace diloco

#endif  // WORKER_TOOLS_TEXT_OPTIONS_H_
