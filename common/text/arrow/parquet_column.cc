// Reads a Parquet column value by value. Only the current page and the
// dictionary are in memory, however long the rows or the row groups are.
#include <parquet/arrow/schema.h>
#include <parquet/column_reader.h>
#include <parquet/exception.h>
#include <parquet/file_reader.h>

#include <algorithm>
#include <array>
#include <stdexcept>

#include "common/text/arrow/columns.h"

namespace diloco {
namespace {

// Parquet wraps Arrow's statuses, among them a lack of memory, in exceptions.
template <typename Call>
auto WithArrowErrors(const Call& call) {
  try {
    return call();
  } catch (const parquet::ParquetStatusException& error) {
    Check(error.status());
    throw;
  }
}

class ParquetColumn final : public TableColumn {
 public:
  ParquetColumn(const ColumnRequest& request, arrow::MemoryPool* pool) {
    parquet::ReaderProperties pages(pool);
    pages.enable_buffered_stream();
    pages.set_buffer_size(1 << 20);
    pages.set_page_checksum_verification(true);
    file_ =
        parquet::ParquetFileReader::Open(OpenTableFile(request, pool), pages);
    const auto metadata = file_->metadata();
    parquet::arrow::SchemaManifest manifest;
    Check(parquet::arrow::SchemaManifest::Make(metadata->schema(), nullptr,
                                               parquet::ArrowReaderProperties(),
                                               &manifest));
    arrow::FieldVector fields;
    for (const auto& top : manifest.schema_fields) fields.push_back(top.field);
    const ColumnPlace place = FindColumn(arrow::Schema(fields), request.column);
    // Parquet numbers the leaves of nested columns, not the columns.
    const parquet::arrow::SchemaField* field = nullptr;
    for (const int index : place.indices) {
      field = &(field ? field->children : manifest.schema_fields).at(index);
    }
    holds_ids_ = place.holds_ids;
    if (holds_ids_) field = &field->children.at(0);
    leaf_ = field->column_index;
    unsigned_ = field->field->type()->id() == arrow::Type::UINT32;
    column_ = metadata->schema()->Column(leaf_);
    rows_ = metadata->num_rows();
    end_group_ = metadata->num_row_groups();
    for (int i = 0; i < end_group_; ++i) {
      const int64_t left = std::max<int64_t>(rows_ - starts_.back(), 0);
      starts_.push_back(
          starts_.back() +
          std::clamp<int64_t>(metadata->RowGroup(i)->num_rows(), 0, left));
    }
    starts_.back() = rows_;
    stored_.bytes = static_cast<double>(request.size) * Share(1, rows_);
  }

  bool HoldsIds() const override { return holds_ids_; }
  double Progress() const override { return Share(read_, rows_); }

  int64_t Select(double begin, double end) override {
    const auto group_at = [&, groups = end_group_](double share) {
      int group = 0;
      while (group < groups &&
             (share >= 1 || Share(starts_[group], rows_) < share))
        ++group;
      return group;
    };
    next_group_ = group_at(begin);
    end_group_ = group_at(end);
    return read_ = starts_[next_group_];
  }

  bool Next(TableCell* cell) override {
    return WithArrowErrors([&] {
      while (!HasValues()) {
        if (!OpenNextGroup()) return false;
      }
      holds_ids_ ? ReadIds(cell) : ReadText(cell);
      cell->stored = stored_;
      ++read_;
      return true;
    });
  }

 private:
  static constexpr int64_t kLevels = 4096;

  bool HasValues() {
    return level_ < levels_ || (reader_ != nullptr && reader_->HasNext());
  }

  bool OpenNextGroup() {
    reader_.reset();
    if (next_group_ == end_group_) {
      if (read_ < starts_[end_group_])
        throw std::runtime_error("rows are missing");
      return false;
    }
    group_ = file_->RowGroup(next_group_++);
    const auto rows = static_cast<uint64_t>(group_->metadata()->num_rows());
    if (rows == 0) return true;
    stored_.block_bytes = stored_.bytes * static_cast<double>(rows);
    // If the average row is too long, one row is, and nothing need be decoded.
    const auto bytes = static_cast<uint64_t>(
        group_->metadata()->ColumnChunk(leaf_)->total_uncompressed_size());
    if (bytes / rows > kMaxDocumentBytes + (1 << 20)) ThrowTooLong(read_ + 1);
    reader_ = group_->Column(leaf_);
    return true;
  }

  void ReadText(TableCell* cell) {
    // A column of nothing but nulls is stored as integers.
    if (column_->physical_type() != parquet::Type::BYTE_ARRAY) {
      if (level_ == levels_) ReadLevels();
      ++level_;
      cell->null = true;
      return;
    }
    parquet::ByteArray value;
    int64_t values = 0;
    static_cast<parquet::ByteArrayReader&>(*reader_).ReadBatch(
        1, definitions_.data(), repetitions_.data(), &value, &values);
    cell->null = values == 0;
    if (cell->null) return;
    cell->text = {reinterpret_cast<const char*>(value.ptr), value.len};
  }

  // Repetition level 0 starts a row. Only a fully defined level has a value.
  void ReadIds(TableCell* cell) {
    const int16_t defined = column_->max_definition_level();
    for (bool first = true; HasValues(); first = false, ++level_) {
      if (level_ == levels_) ReadLevels();
      if (!first && repetitions_[level_] == 0) return;
      if (definitions_[level_] == defined) {
        cell->ids.push_back(values_[value_++]);
      } else if (definitions_[level_] == defined - 1 &&
                 column_->schema_node()->is_optional()) {
        cell->problem = "a null among the token ids";
      }
      if (cell->ids.size() > kMaxDocumentBytes / 8) ThrowTooLong(read_ + 1);
    }
  }

  void ReadLevels() {
    switch (column_->physical_type()) {
      case parquet::Type::BOOLEAN:
        return ReadLevelsOf<parquet::BoolReader>();
      case parquet::Type::INT32:
        return ReadLevelsOf<parquet::Int32Reader>();
      case parquet::Type::INT64:
        return ReadLevelsOf<parquet::Int64Reader>();
      default:
        throw std::runtime_error("the column's types contradict each other");
    }
  }

  template <typename Reader>
  void ReadLevelsOf() {
    std::array<typename Reader::T, kLevels> raw;
    int64_t values = 0;
    levels_ = static_cast<Reader&>(*reader_).ReadBatch(
        kLevels, definitions_.data(), repetitions_.data(), raw.data(), &values);
    if (levels_ == 0) throw std::runtime_error("a page has no values");
    for (int64_t i = 0; i < values; ++i) {
      values_[i] = unsigned_ ? int64_t{static_cast<uint32_t>(raw[i])}
                             : static_cast<int64_t>(raw[i]);
    }
    level_ = value_ = 0;
  }

  std::unique_ptr<parquet::ParquetFileReader> file_;
  const parquet::ColumnDescriptor* column_ = nullptr;
  int leaf_ = 0;
  bool holds_ids_ = false;
  bool unsigned_ = false;
  int64_t rows_ = 0;
  int64_t read_ = 0;
  StoredRow stored_;

  int next_group_ = 0;
  int end_group_ = 0;
  std::vector<int64_t> starts_ = {0};  // Each group's first row, and the end.
  std::shared_ptr<parquet::RowGroupReader> group_;
  std::shared_ptr<parquet::ColumnReader> reader_;

  std::array<int16_t, kLevels> definitions_ = {};
  std::array<int16_t, kLevels> repetitions_ = {};
  std::array<int64_t, kLevels> values_ = {};
  int64_t levels_ = 0;
  int64_t level_ = 0;
  int64_t value_ = 0;
};

}  // namespace

std::unique_ptr<TableColumn> OpenParquetColumn(const ColumnRequest& request,
                                               arrow::MemoryPool* pool) {
  return WithArrowErrors(
      [&] { return std::make_unique<ParquetColumn>(request, pool); });
}

}  // namespace diloco
