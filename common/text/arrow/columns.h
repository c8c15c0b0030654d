// Declares the plug-in's reader of each format, and the helpers that they
// share.
#ifndef COMMON_TEXT_ARROW_COLUMNS_H_
#define COMMON_TEXT_ARROW_COLUMNS_H_

#include <arrow/io/interfaces.h>
#include <arrow/result.h>
#include <arrow/type.h>

#include <memory>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "common/text/arrow/plugin.h"

namespace diloco {

// Throws an exception as plugin.h describes, unless `status` is OK.
void Check(const arrow::Status& status);

template <typename T>
T Unwrap(arrow::Result<T> result) {
  Check(result.status());
  return std::move(result).ValueUnsafe();
}

[[noreturn]] void ThrowTooLong(int64_t row);

double Share(int64_t part, int64_t whole);

// Returns the index of the name that `wanted` means, if there is one. Throws an
// exception if it could mean several.
std::optional<size_t> ChooseName(const std::vector<std::string>& names,
                                 const std::string& wanted);

struct ColumnPlace {
  // The first index is into the schema, and each further one into a struct.
  std::vector<int> indices;
  bool holds_ids = false;
};

// Finds the column `name`. Throws an exception with advice unless it is a
// column of strings or of integer lists.
ColumnPlace FindColumn(const arrow::Schema& schema, const std::string& name);

std::shared_ptr<arrow::io::RandomAccessFile> OpenTableFile(
    const ColumnRequest& request, arrow::MemoryPool* pool);

// `stream` stands at a message of an Arrow stream. Moves it past record batches
// that end before the byte `begin`, without reading them all. Returns where the
// next batch ends, or 0 if another message comes first.
int64_t SkipBatches(arrow::io::RandomAccessFile& stream, int64_t begin);

std::unique_ptr<TableColumn> OpenParquetColumn(const ColumnRequest& request,
                                               arrow::MemoryPool* pool);
std::unique_ptr<TableColumn> OpenIpcColumn(const ColumnRequest& request,
                                           arrow::MemoryPool* pool);
std::unique_ptr<TableColumn> OpenCsvColumn(const ColumnRequest& request,
                                           arrow::MemoryPool* pool);

}  // namespace diloco

#endif  // COMMON_TEXT_ARROW_COLUMNS_H_
