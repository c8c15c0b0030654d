// Reads one column of a Parquet, Arrow or CSV file, for DocumentReader.
#ifndef COMMON_TEXT_TABLE_READER_H_
#define COMMON_TEXT_TABLE_READER_H_

#include <cstdint>
#include <memory>
#include <optional>
#include <string>
#include <string_view>

#include "absl/status/statusor.h"
#include "common/io/file_system.h"
#include "common/text/arrow/plugin.h"
#include "common/text/text_source.h"

namespace diloco {

// A column or field of this name, beside one of token ids, marks padding with
// 0.
inline constexpr char kAttentionMask[] = "attention_mask";

// Returns the format of a file that starts with `head`, or nullopt if it is not
// a binary table.
std::optional<TableFormat> TableFormatOf(std::string_view head);

// This class is not thread-safe. Its errors name the file.
class TableReader {
 public:
  // Returns null if the content of `path` is not a binary table.
  static absl::StatusOr<std::unique_ptr<TableReader>> Open(
      FileSystem* fs, const std::string& path, const std::string& column);
  // Reads CSV or TSV: `head`, and then the rest of `source`.
  static absl::StatusOr<std::unique_ptr<TableReader>> OpenCsv(
      const std::string& path, std::string head,
      std::unique_ptr<TextSource> source, const std::string& column);

  const std::string& path() const { return path_; }
  bool HoldsIds() const { return column_->HoldsIds(); }
  // Returns false at the end. `mask` stays empty unless the column holds ids
  // and the table has an attention mask.
  absl::StatusOr<bool> Next(TableCell* cell, TableCell* mask);
  // Limits a Parquet file to the row groups at about these bytes, and returns
  // the number of rows before them. Other formats return nullopt, and may yield
  // rows outside the range.
  std::optional<uint64_t> Select(uint64_t begin, uint64_t end);
  // Returns an estimate of the bytes read, for progress reports.
  uint64_t position() const;

 private:
  absl::StatusOr<std::unique_ptr<TableColumn>> OpenColumn(
      const std::string& name);
  // Converts the exception that is being handled to a status.
  absl::Status CurrentError() const;

  std::string path_;
  TableFormat format_ = TableFormat::kParquet;
  std::unique_ptr<ReadableFile> file_;
  uint64_t size_ = 0;
  // `head_` and `source_` are used only for CSV.
  std::string head_;
  std::unique_ptr<TextSource> source_;
  absl::Status source_status_;
  std::unique_ptr<TableColumn> column_;
  std::unique_ptr<TableColumn> mask_;
};

}  // namespace diloco

#endif  // COMMON_TEXT_TABLE_READER_H_
