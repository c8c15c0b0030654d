// Reads a column of CSV or TSV with Arrow's block parser. Arrow's streaming
// reader does not serve: it needs the longest row in advance, and accepts a
// file that ends inside quotes.
#include <arrow/buffer.h>
#include <arrow/csv/parser.h>

#include <algorithm>
#include <cstring>
#include <map>
#include <optional>
#include <stdexcept>
#include <tuple>

#include "common/text/arrow/column_name.h"
#include "common/text/arrow/columns.h"

namespace diloco {
namespace {

constexpr std::string_view kDelimiters = ",;\t|";
// For a single column, in which spreadsheets leave other separators unquoted.
constexpr char kNoDelimiter = '\x1f';
constexpr size_t kBlockBytes = 1 << 20;

bool IsBlank(std::string_view text) {
  return text.find_first_not_of(" \t\r\n") == std::string_view::npos;
}

// Removes the spaces that follow a separator outside quotes. Arrow has no such
// option, and would take a quote after a space for part of the text.
class PaddingFilter {
 public:
  explicit PaddingFilter(char delimiter) : delimiter_(delimiter) {}

  // Successive calls must pass successive pieces of the file.
  std::string Apply(std::string_view text) {
    std::string kept;
    kept.reserve(text.size());
    for (const char c : text) {
      if (c == ' ' && state_ == State::kAfterSeparator) continue;
      state_ = StateAfter(c);
      kept += c;
    }
    return kept;
  }

 private:
  enum class State { kRowStart, kAfterSeparator, kPlain, kQuoted, kAfterQuote };

  State StateAfter(char c) const {
    if (state_ == State::kQuoted) return c == '"' ? State::kAfterQuote : state_;
    if (c == delimiter_) return State::kAfterSeparator;
    if (c == '\r' || c == '\n') return State::kRowStart;
    return c == '"' && state_ != State::kPlain ? State::kQuoted : State::kPlain;
  }

  const char delimiter_;
  State state_ = State::kRowStart;
};

// Returns whether a space follows every separator of the header.
bool IsPadded(const std::vector<std::string>& names) {
  return names.size() > 1 && std::all_of(names.begin() + 1, names.end(),
                                         [](const std::string& name) {
                                           return name.starts_with(' ');
                                         });
}

class CsvColumn final : public TableColumn {
 public:
  CsvColumn(const ColumnRequest& request, arrow::MemoryPool* pool)
      : pool_(pool),
        read_text_(request.read_text),
        buffer_(Unwrap(arrow::AllocateResizableBuffer(0, pool))) {
    options_.newlines_in_values = true;
    ReadMore();
    std::string delimiters(kDelimiters);
    // Excel takes the separator from a first line such as "sep=;".
    if (text().starts_with("sep=") && text().find_first_of("\r\n") == 5) {
      delimiters = text().substr(4, 1);
      Consume(6);
    }
    ReadHeader(delimiters, request.column);
  }

  bool HoldsIds() const override { return false; }
  double Progress() const override { return 0; }

  bool Next(TableCell* cell) override {
    while (next_ == cells_.size()) {
      if (!ParseBlock()) return false;
    }
    *cell = std::move(cells_[next_++]);
    ++row_;
    return true;
  }

 private:
  std::string_view text() const { return std::string_view(*buffer_); }

  void Consume(size_t bytes) {
    const std::string_view rest = text().substr(bytes);
    std::memmove(buffer_->mutable_data(), rest.data(), rest.size());
    Check(buffer_->Resize(static_cast<int64_t>(rest.size()), false));
  }

  // Doubles the text, so that a long row is parsed only a few times.
  void ReadMore() {
    const size_t wanted = std::clamp<size_t>(2 * text().size(), kBlockBytes,
                                             kMaxDocumentBytes + 1);
    Check(buffer_->Reserve(static_cast<int64_t>(wanted + 2 * kBlockBytes)));
    while (!ended_ && text().size() < wanted) {
      std::string more = read_text_();
      ended_ = more.empty();
      if (ended_) more = "\n";  // The last row need not have a line end.
      Append(std::move(more));
    }
  }

  void Append(std::string more) {
    if (padding_.has_value()) more = padding_->Apply(more);
    const int64_t size = buffer_->size();
    Check(buffer_->Resize(size + static_cast<int64_t>(more.size()), false));
    std::memcpy(buffer_->mutable_data() + size, more.data(), more.size());
  }

  // Filters the text that has been read, and all that follows.
  void SkipPadding() {
    padding_.emplace(options_.delimiter);
    std::string read(text());
    Consume(read.size());
    Append(std::move(read));
  }

  std::vector<std::string> FirstRow(char delimiter, uint32_t* bytes) const {
    arrow::csv::ParseOptions options = options_;
    options.delimiter = delimiter;
    arrow::csv::BlockParser parser(pool_, options, /*num_cols=*/-1,
                                   /*first_row=*/-1, /*max_num_rows=*/1);
    std::vector<std::string> names;
    if (!parser.Parse(text(), bytes).ok() || parser.num_rows() == 0) return {};
    Check(parser.VisitLastRow([&](const uint8_t* data, uint32_t size, auto...) {
      names.emplace_back(reinterpret_cast<const char*>(data), size);
      return arrow::Status::OK();
    }));
    return names;
  }

  // The separator is the one that gives the wanted column, and the most others.
  void ReadHeader(const std::string& delimiters, const std::string& wanted) {
    std::vector<std::string> names;
    uint32_t header_bytes = 0;
    const auto rank = [&](const std::vector<std::string>& row) {
      return std::tuple(std::ranges::count(row, wanted),
                        !MatchingNames(row, wanted).empty(), row.size());
    };
    for (const char delimiter : delimiters) {
      uint32_t bytes = 0;
      std::vector<std::string> row = FirstRow(delimiter, &bytes);
      if (rank(row) <= rank(names)) continue;
      names = std::move(row);
      header_bytes = bytes;
      options_.delimiter = names.size() > 1 ? delimiter : kNoDelimiter;
    }
    if (names.empty() && !ended_) {
      throw std::invalid_argument(
          "the CSV header is longer than the limit of 1 MiB, or has a quote "
          "that is never closed");
    }
    // A --field that includes the space asks for the cells as they are.
    if (IsPadded(names) && !wanted.starts_with(' ')) {
      SkipPadding();
      names = FirstRow(options_.delimiter, &header_bytes);
    }
    const std::optional<size_t> index = ChooseName(names, wanted);
    if (!index.has_value()) RefuseHeader(names, wanted);
    columns_ = static_cast<int32_t>(names.size());
    index_ = static_cast<int32_t>(*index);
    Consume(header_bytes);
  }

  [[noreturn]] static void RefuseHeader(const std::vector<std::string>& names,
                                        const std::string& wanted) {
    std::string list;
    for (const std::string& name : names) {
      if (list.size() > 200) break;
      list += (list.empty() ? "\"" : ", \"") + name.substr(0, 40) + "\"";
    }
    throw std::invalid_argument(
        "no column \"" + wanted + "\" in the CSV header, which must be the " +
        "first row and has: " + list +
        ". Choose one with --field, or read the file as plain text with "
        "--json-lines=false and no --field");
  }

  // Returns false at the end. There may be no cells yet.
  bool ParseBlock() {
    cells_.clear();
    next_ = 0;
    std::map<int64_t, TableCell> bad_rows;
    arrow::csv::ParseOptions options = options_;
    options.invalid_row_handler = [&](const arrow::csv::InvalidRow& row) {
      TableCell& cell = bad_rows[row.number];
      if (!IsBlank(row.text)) {
        cell.problem = "the CSV row has " + std::to_string(row.actual_columns) +
                       " cells and the header " + std::to_string(columns_) +
                       "; quote cells that contain the separator or a line "
                       "break";
      }
      return arrow::csv::InvalidRowResult::Skip;
    };
    parser_ = std::make_unique<arrow::csv::BlockParser>(
        pool_, std::move(options), columns_, /*first_row=*/0);
    uint32_t parsed = 0;
    Check(parser_->Parse(text(), &parsed));
    Consume(parsed);
    const auto add_bad_rows = [&] {
      while (auto row = bad_rows.extract(static_cast<int64_t>(cells_.size()))) {
        cells_.push_back(std::move(row.mapped()));
      }
    };
    add_bad_rows();
    Check(parser_->VisitColumn(index_, [&](const uint8_t* data, uint32_t size,
                                           auto...) {
      cells_.push_back({.text = {reinterpret_cast<const char*>(data), size}});
      add_bad_rows();
      return arrow::Status::OK();
    }));
    if (parsed > 0) return true;
    parser_.reset();
    if (text().size() > kMaxDocumentBytes) ThrowTooLong(row_ + 1);
    if (!ended_) {
      ReadMore();
      return true;
    }
    if (IsBlank(text())) return false;
    throw std::invalid_argument(
        "a quote in CSV row " + std::to_string(row_ + 1) +
        " is never closed; the file is cut short, or the cell needs quoting");
  }

  arrow::MemoryPool* const pool_;
  const std::function<std::string()> read_text_;
  // The bytes not yet parsed.
  const std::unique_ptr<arrow::ResizableBuffer> buffer_;
  bool ended_ = false;
  std::optional<PaddingFilter> padding_;
  arrow::csv::ParseOptions options_;
  int32_t columns_ = 0;
  int32_t index_ = 0;
  std::unique_ptr<arrow::csv::BlockParser> parser_;  // Holds the cells' text.
  std::vector<TableCell> cells_;
  size_t next_ = 0;
  int64_t row_ = 1;  // The last that was returned; the header is the first.
};

}  // namespace

std::unique_ptr<TableColumn> OpenCsvColumn(const ColumnRequest& request,
                                           arrow::MemoryPool* pool) {
  return std::make_unique<CsvColumn>(request, pool);
}

}  // namespace diloco
