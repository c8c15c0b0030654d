// Defines the interface of libdiloco_arrow.so. It uses only standard types, and
// reports errors as exceptions: std::invalid_argument for an unsuitable column
// or a limit, and any other std::exception for a file that cannot be read.
#ifndef COMMON_TEXT_ARROW_PLUGIN_H_
#define COMMON_TEXT_ARROW_PLUGIN_H_

#include <cstdint>
#include <functional>
#include <string>
#include <string_view>
#include <vector>

namespace diloco {

// Longer lines, cells and documents are refused.
inline constexpr uint64_t kMaxDocumentBytes = 256 << 20;

// Errors give this advice for a column or field that holds chat messages.
inline constexpr char kConversationAdvice[] =
    "render the conversations to a text field with the tokenizer's chat "
    "template and pass --special-tokens, or use python -m diloco.sft "
    "(docs/fine-tuning.md)";

enum class TableFormat { kParquet, kArrowFile, kArrowStream, kCsv };

// These estimates are 0 for CSV.
struct StoredRow {
  double bytes = 0;        // The row's share of the file.
  double block_bytes = 0;  // Its row group or batch, which is read whole.
};

struct TableCell {
  bool null = false;
  std::string_view text = {};  // It is valid until the next cell is read.
  std::vector<int64_t> ids = {};
  std::string problem = {};  // If set, it says why this row is unusable.
  StoredRow stored = {};
};

// Reads a column of strings or of integer lists in order. This class is not
// thread-safe.
class TableColumn {
 public:
  virtual ~TableColumn() = default;
  virtual bool HoldsIds() const = 0;
  // Fills an empty `cell`. Returns false at the end.
  virtual bool Next(TableCell* cell) = 0;
  // Returns the fraction of the file that has been read, from 0 to 1.
  virtual double Progress() const = 0;
  // Limits a Parquet column to the row groups that start between these
  // fractions of its rows, and returns the first row. Lets an Arrow column
  // leave out the batches after which Progress is outside them. Throws nothing.
  virtual int64_t Select(double /*begin*/, double /*end*/) { return 0; }
};

struct ColumnRequest {
  int64_t size = 0;
  // Reads bytes of the file, and returns false if that fails.
  std::function<bool(int64_t offset, int64_t bytes, char* out)> read_at;
  TableFormat format = TableFormat::kParquet;
  std::string column;  // Dots select fields of nested structs.
  // Arrow may allocate at most this much. The first request sets the limit for
  // all.
  int64_t memory_bytes = 0;
  // CSV is read through this instead of `read_at`. It returns the next piece of
  // text, or "" at the end.
  std::function<std::string()> read_text = nullptr;
};

// The caller owns the result.
extern "C" TableColumn* DilocoOpenColumn(const ColumnRequest& request);

}  // namespace diloco

#endif  // COMMON_TEXT_ARROW_PLUGIN_H_
