// Reads a column of an Arrow file (Feather 2) or of an Arrow stream, which the
// `datasets` library saves, one record batch at a time.
#include <arrow/array.h>
#include <arrow/ipc/reader.h>
#include <arrow/record_batch.h>

#include <stdexcept>

#include "common/text/arrow/columns.h"

namespace diloco {
namespace {

void ReadString(const arrow::Array& array, int64_t row, TableCell* cell) {
  const arrow::Type::type id = array.type_id();
  if (array.IsNull(row)) {
    cell->null = true;
  } else if (id == arrow::Type::DICTIONARY) {
    const auto& encoded = static_cast<const arrow::DictionaryArray&>(array);
    ReadString(*encoded.dictionary(), encoded.GetValueIndex(row), cell);
  } else if (arrow::is_large_binary_like(id)) {
    cell->text =
        static_cast<const arrow::LargeBinaryArray&>(array).GetView(row);
  } else if (arrow::is_binary_view_like(id)) {
    cell->text = static_cast<const arrow::BinaryViewArray&>(array).GetView(row);
  } else {
    cell->text = static_cast<const arrow::BinaryArray&>(array).GetView(row);
  }
}

// Appends the values if `array` is of type `Array`.
template <typename Array>
void AppendIntegers(const arrow::Array& array, std::vector<int64_t>& ids) {
  if (array.type_id() != Array::TypeClass::type_id) return;
  for (int64_t i = 0; i < array.length(); ++i) {
    ids.push_back(
        static_cast<int64_t>(static_cast<const Array&>(array).Value(i)));
  }
}

template <typename... Arrays>
void AppendAnyOf(const arrow::Array& array, std::vector<int64_t>& ids) {
  (AppendIntegers<Arrays>(array, ids), ...);
}

void ReadList(const arrow::Array& array, int64_t row, TableCell* cell) {
  cell->null = array.IsNull(row);
  if (cell->null) return;
  const arrow::Type::type id = array.type_id();
  const std::shared_ptr<arrow::Array> list =
      id == arrow::Type::LIST
          ? static_cast<const arrow::ListArray&>(array).value_slice(row)
      : id == arrow::Type::LARGE_LIST
          ? static_cast<const arrow::LargeListArray&>(array).value_slice(row)
          : static_cast<const arrow::FixedSizeListArray&>(array).value_slice(
                row);
  if (list->null_count() > 0) cell->problem = "a null among the token ids";
  if (static_cast<uint64_t>(list->length()) > kMaxDocumentBytes / 8) {
    ThrowTooLong(row + 1);
  }
  AppendAnyOf<arrow::BooleanArray, arrow::Int8Array, arrow::UInt8Array,
              arrow::Int16Array, arrow::UInt16Array, arrow::Int32Array,
              arrow::UInt32Array, arrow::Int64Array, arrow::UInt64Array>(
      *list, cell->ids);
}

class IpcColumn final : public TableColumn {
 public:
  IpcColumn(const ColumnRequest& request, arrow::MemoryPool* pool)
      : size_(static_cast<double>(request.size)),
        pool_(pool),
        input_(OpenTableFile(request, pool)) {
    arrow::ipc::IpcReadOptions options;
    options.memory_pool = pool;
    options.use_threads = false;
    if (request.format == TableFormat::kArrowFile) {
      file_ = Unwrap(arrow::ipc::RecordBatchFileReader::Open(input_, options));
    } else {
      stream_ =
          Unwrap(arrow::ipc::RecordBatchStreamReader::Open(input_, options));
    }
    place_ = FindColumn(file_ ? *file_->schema() : *stream_->schema(),
                        request.column);
  }

  bool HoldsIds() const override { return place_.holds_ids; }

  double Progress() const override {
    return file_
               ? Share(next_batch_, file_->num_record_batches())
               : Share(input_->Tell().ValueOr(0), input_->GetSize().ValueOr(0));
  }

  // The margin leaves borderline batches to the caller's arithmetic.
  int64_t Select(double begin, double end) override {
    begin_ = begin - 2 / size_;
    end_ = end + 2 / size_;
    return 0;
  }

  bool Next(TableCell* cell) override {
    while (array_ == nullptr || row_ == array_->length()) {
      array_.reset();  // Only one batch is in memory at a time.
      if (!SkipToSelection()) return false;
      const double before = Progress();
      const std::shared_ptr<arrow::RecordBatch> batch = NextBatch();
      if (batch == nullptr) return false;
      array_ = ColumnOf(*batch);
      row_ = 0;
      stored_.block_bytes = (Progress() - before) * size_;
      stored_.bytes = stored_.block_bytes * Share(1, array_->length());
    }
    cell->stored = stored_;
    (place_.holds_ids ? ReadList : ReadString)(*array_, row_++, cell);
    return true;
  }

 private:
  // Returns false if the next batch lies after the selection.
  bool SkipToSelection() {
    if (begin_ <= 0 && end_ >= 1) return true;
    if (file_ != nullptr) {
      const int batches = file_->num_record_batches();
      while (next_batch_ < batches && Share(next_batch_ + 1, batches) < begin_)
        ++next_batch_;
      return Share(next_batch_ + 1, batches) <= end_;
    }
    // Any message on the way may change a dictionary.
    const std::string type =
        stream_->schema()->field(place_.indices[0])->type()->ToString();
    if (type.find("dictionary<") != std::string::npos) return true;
    const int64_t end =
        SkipBatches(*input_, static_cast<int64_t>(begin_ * size_));
    return static_cast<double>(end) <= end_ * size_;
  }

  // Null at the end.
  std::shared_ptr<arrow::RecordBatch> NextBatch() {
    if (file_ != nullptr) {
      if (next_batch_ == file_->num_record_batches()) return nullptr;
      return Unwrap(file_->ReadRecordBatch(next_batch_++));
    }
    std::shared_ptr<arrow::RecordBatch> batch = Unwrap(stream_->Next());
    if (batch == nullptr && Progress() < 1) {
      throw std::runtime_error("data follows the end of the stream");
    }
    return batch;
  }

  // The offsets of an Arrow array come from the file unchecked.
  std::shared_ptr<arrow::Array> ColumnOf(const arrow::RecordBatch& batch) {
    Check(batch.Validate());
    std::shared_ptr<arrow::Array> array = batch.column(place_.indices[0]);
    Check(array->ValidateFull());
    for (size_t i = 1; i < place_.indices.size(); ++i) {
      array = Unwrap(
          static_cast<const arrow::StructArray&>(*array).GetFlattenedField(
              place_.indices[i], pool_));
    }
    return array;
  }

  const double size_;
  arrow::MemoryPool* const pool_;
  const std::shared_ptr<arrow::io::RandomAccessFile> input_;
  std::shared_ptr<arrow::ipc::RecordBatchFileReader> file_;
  std::shared_ptr<arrow::RecordBatchReader> stream_;  // Instead of file_.
  ColumnPlace place_;
  int next_batch_ = 0;
  std::shared_ptr<arrow::Array> array_;
  int64_t row_ = 0;
  StoredRow stored_;
  double begin_ = 0, end_ = 1;  // The selection.
};

}  // namespace

std::unique_ptr<TableColumn> OpenIpcColumn(const ColumnRequest& request,
                                           arrow::MemoryPool* pool) {
  return std::make_unique<IpcColumn>(request, pool);
}

}  // namespace diloco
