#include "common/text/table_reader.h"

#include <algorithm>
#include <stdexcept>
#include <utility>

#include "absl/strings/str_cat.h"
#include "common/base/plugin.h"
#include "common/base/resources.h"
#include "common/base/status_macros.h"
#include "common/base/utf8.h"
#include "common/hub/hub_dataset.h"

namespace diloco {
namespace {

constexpr uint64_t kTableMagicBytes = 8;

}  // namespace

std::optional<TableFormat> TableFormatOf(std::string_view head) {
  using std::string_view_literals::operator""sv;
  // A text may start with PAR1 too, but a Thrift header does not follow.
  if (head.starts_with("PAR1\x15") || head.starts_with("PAR1\x26")) {
    return TableFormat::kParquet;
  }
  if (head.starts_with("ARROW1\0"sv)) return TableFormat::kArrowFile;
  if (head.starts_with("\xFF\xFF\xFF\xFF")) return TableFormat::kArrowStream;
  return std::nullopt;
}

absl::StatusOr<std::unique_ptr<TableReader>> TableReader::Open(
    FileSystem* fs, const std::string& path, const std::string& column) {
  ASSIGN_OR_RETURN(const std::string local, LocalFileOf(path));
  ASSIGN_OR_RETURN(auto file, fs->OpenForRead(local));
  ASSIGN_OR_RETURN(const uint64_t size, file->Size());
  std::string head(std::min(size, kTableMagicBytes), '\0');
  RETURN_IF_ERROR(file->ReadAt(0, absl::MakeSpan(head)));
  const std::optional<TableFormat> format = TableFormatOf(head);
  if (!format.has_value()) return std::unique_ptr<TableReader>();

  auto reader = std::make_unique<TableReader>();
  reader->path_ = path;
  reader->format_ = *format;
  reader->size_ = size;
  reader->file_ = std::move(file);
  ASSIGN_OR_RETURN(reader->column_, reader->OpenColumn(column));
  if (reader->HoldsIds()) {
    auto mask = reader->OpenColumn(column.substr(0, column.rfind('.') + 1) +
                                   kAttentionMask);
    if (mask.ok() && (*mask)->HoldsIds()) reader->mask_ = *std::move(mask);
  }
  return reader;
}

absl::StatusOr<std::unique_ptr<TableReader>> TableReader::OpenCsv(
    const std::string& path, std::string head,
    std::unique_ptr<TextSource> source, const std::string& column) {
  auto reader = std::make_unique<TableReader>();
  reader->path_ = path;
  reader->format_ = TableFormat::kCsv;
  reader->head_ = std::move(head);
  reader->source_ = std::move(source);
  ASSIGN_OR_RETURN(reader->column_, reader->OpenColumn(column));
  return reader;
}

absl::StatusOr<std::unique_ptr<TableColumn>> TableReader::OpenColumn(
    const std::string& name) {
  const auto entry = FindInPlugin("libdiloco_arrow.so", "DilocoOpenColumn");
  if (!entry.ok()) {
    return absl::FailedPreconditionError(absl::StrCat(
        path_,
        ": reading Parquet, Arrow and CSV needs the Arrow plug-in; run "
        "deploy/setup and rebuild (",
        entry.status().message(), ")"));
  }
  const auto read_at = [this](int64_t offset, int64_t bytes, char* out) {
    source_status_ = file_->ReadAt(offset, absl::MakeSpan(out, bytes));
    return source_status_.ok();
  };
  const auto read_text = [this] {
    std::string text = std::exchange(head_, "");
    if (text.empty()) source_status_ = source_->Next(&text);
    if (!source_status_.ok()) throw std::runtime_error("cannot read");
    return text;
  };
  try {
    return std::unique_ptr<TableColumn>(
        reinterpret_cast<decltype(&DilocoOpenColumn)>(*entry)(
            {.size = static_cast<int64_t>(size_),
             .read_at = read_at,
             .format = format_,
             .column = name,
             // An allocation that fails is an error; the OOM killer is not.
             .memory_bytes = static_cast<int64_t>(UsableMemoryBytes() / 3 * 2),
             .read_text = read_text}));
  } catch (const std::exception&) {
    return CurrentError();
  }
}

absl::StatusOr<bool> TableReader::Next(TableCell* cell, TableCell* mask) {
  try {
    if (mask_ != nullptr) mask_->Next(mask);
    return column_->Next(cell);
  } catch (const std::exception&) {
    return CurrentError();
  }
}

std::optional<uint64_t> TableReader::Select(uint64_t begin, uint64_t end) {
  if (format_ == TableFormat::kCsv) return std::nullopt;
  const auto share = [this](uint64_t bytes) {
    return static_cast<double>(bytes) / static_cast<double>(size_);
  };
  if (mask_ != nullptr) mask_->Select(share(begin), share(end));
  const int64_t row = column_->Select(share(begin), share(end));
  if (format_ != TableFormat::kParquet) return std::nullopt;
  return row;
}

uint64_t TableReader::position() const {
  if (source_ != nullptr) return source_->position();
  return static_cast<uint64_t>(column_->Progress() *
                               static_cast<double>(size_));
}

absl::Status TableReader::CurrentError() const {
  RETURN_IF_ERROR(source_status_);
  try {
    throw;
  } catch (const std::invalid_argument& error) {
    return absl::InvalidArgumentError(path_ + ": " + Printable(error.what()));
  } catch (const std::exception& error) {
    return absl::InvalidArgumentError(
        absl::StrCat(path_, ": is ",
                     format_ == TableFormat::kParquet ? "a Parquet"
                     : format_ == TableFormat::kCsv   ? "a CSV"
                                                      : "an Arrow",
                     " table that is cut short or damaged; copy it again (",
                     Printable(error.what()), ")"));
  }
}

}  // namespace diloco
