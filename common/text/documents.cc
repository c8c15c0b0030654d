// Implements documents.h.
#include "common/text/documents.h"

#include <algorithm>
#include <nlohmann/json.hpp>
#include <optional>
#include <utility>

#include "absl/strings/ascii.h"
#include "absl/strings/match.h"
#include "absl/strings/numbers.h"
#include "absl/strings/str_replace.h"
#include "absl/strings/str_split.h"
#include "absl/strings/strip.h"
#include "common/base/json_text.h"
#include "common/base/status_macros.h"
#include "common/base/utf8.h"
#include "common/text/arrow/column_name.h"
#include "common/text/file_kinds.h"
#include "common/text/json_field.h"
#include "common/text/passages.h"
#include "common/text/text_encoding.h"
#include "common/text/utf8_share.h"

namespace diloco {
namespace {

constexpr size_t kDetectionBytes = 1 << 20;
// The encoding of a file whose beginning shows that it is UTF-8.
constexpr char kEvidentUtf8[] = "evident UTF-8";

// Of "\uXXXX" at `at`; 0 for anything else.
uint32_t EscapeAt(absl::string_view json, size_t at) {
  uint32_t unit = 0;
  if (at + 6 > json.size() || json[at] != '\\' || json[at + 1] != 'u' ||
      !absl::SimpleHexAtoi(json.substr(at + 2, 4), &unit)) {
    return 0;
  }
  return unit;
}

// Halves of a character that was cut, as "\ud83d" alone, become "\ufffd", which
// is as long and which the parser accepts. Returns where they are.
std::vector<size_t> MaskSurrogates(std::string* json) {
  std::vector<size_t> halves;
  for (size_t at = json->find('\\'); at != std::string::npos;
       at = json->find('\\', at)) {
    const uint32_t unit = EscapeAt(*json, at);
    if (unit < 0xD800 || unit > 0xDFFF) {
      at += 2;  // Whatever is escaped is no backslash of its own.
      continue;
    }
    const uint32_t next = EscapeAt(*json, at + 6);
    if (unit < 0xDC00 && next >= 0xDC00 && next <= 0xDFFF) {
      at += 12;
      continue;
    }
    halves.push_back(at);
    json->replace(at + 2, 4, "fffd");
    at += 6;
  }
  return halves;
}

// Whether `text` starts with `prefix` when white space is ignored.
bool OpensWith(absl::string_view text, absl::string_view prefix) {
  for (const char c : prefix) {
    text = absl::StripLeadingAsciiWhitespace(text);
    if (text.empty() || text[0] != c) return false;
    text.remove_prefix(1);
  }
  return true;
}

bool HasMostlyObjects(absl::string_view head) {
  size_t lines = 0;
  size_t objects = 0;
  for (const absl::string_view line :
       absl::StrSplit(head, absl::ByAnyChar("\r\n"), absl::SkipWhitespace())) {
    ++lines;
    if (OpensWith(line, "{\"")) ++objects;
  }
  return 2 * objects > lines;
}

// The first line may be cut off, as after `split -b`, so the others count too.
bool LooksLikeJson(absl::string_view head) {
  return OpensWith(head, "{\"") || OpensWith(head, "[{\"") ||
         (OpensWith(head, "[\"") && absl::StrContains(head, "\",")) ||
         HasMostlyObjects(head);
}

// Whether prose follows a first line that happens to be JSON.
bool OnlyStartsWithJson(absl::string_view head) {
  head = absl::StripAsciiWhitespace(head);
  const size_t end = head.find_first_of("\r\n");
  if (end == absl::string_view::npos) return false;
  const absl::string_view rest = head.substr(end);
  return !OpensWith(rest, "{") && !OpensWith(rest, "[") &&
         !HasMostlyObjects(head) &&
         nlohmann::json::accept(head.begin(), head.begin() + end);
}

bool IsIdList(const nlohmann::json& value) {
  return value.is_array() && !value.empty() && value[0].is_number_integer();
}

void ListFields(const nlohmann::json& object, const std::string& prefix,
                std::string* names) {
  constexpr size_t kLongestList = 200;
  for (const auto& [key, value] : object.items()) {
    if (value.is_object()) ListFields(value, prefix + key + ".", names);
    if (!value.is_string() && !IsIdList(value)) continue;
    if (names->size() + prefix.size() + key.size() > kLongestList) continue;
    absl::StrAppend(names, names->empty() ? "" : ", ", Printable(prefix + key),
                    value.is_string() ? "" : " (token ids)");
  }
}

std::string FieldAdvice(const nlohmann::json& object) {
  if (object.contains("messages") || object.contains("conversations")) {
    return absl::StrCat("choose a field with --field, or ",
                        kConversationAdvice);
  }
  std::string names;
  ListFields(object, "", &names);
  return names.empty()
             ? "JSON Lines need a string field with the text"
             : "choose a field of these JSON Lines with --field: " + names;
}

// Returns the value of the one key that `name` means, or else null.
const nlohmann::json* FindKey(const nlohmann::json& object,
                              const std::string& name) {
  if (!object.is_object()) return nullptr;
  if (const auto it = object.find(name); it != object.end()) return &*it;
  std::vector<std::string> keys;
  keys.reserve(object.size());
  for (const auto& item : object.items()) keys.push_back(item.key());
  const std::vector<size_t> matches = MatchingNames(keys, name);
  return matches.size() == 1 ? &object.at(keys[matches[0]]) : nullptr;
}

// A key with dots in it wins over nested objects. Null if there is none.
const nlohmann::json* FindField(const nlohmann::json& object,
                                const std::string& field) {
  if (const auto it = object.find(field); it != object.end()) return &*it;
  const size_t dot = field.find('.');
  const nlohmann::json* const outer =
      dot == std::string::npos ? nullptr
                               : FindKey(object, field.substr(0, dot));
  if (outer == nullptr) return FindKey(object, field);
  return outer->is_null() ? outer : FindField(*outer, field.substr(dot + 1));
}

// Messages of the JSON library quote the text, so they are not passed on.
absl::StatusOr<nlohmann::json> ParseRecord(const DocumentRecord& record,
                                           const std::string& field) {
  const std::string& line = record.content;
  RETURN_IF_ERROR(CheckJsonText(line));
  constexpr char kConvert[] =
      "; JSON Lines have one object per line: convert with `jq -c .`, or `jq "
      "-c '.[]'` for an array";
  const auto refuse = [&](const auto&... parts) {
    return absl::InvalidArgumentError(
        absl::StrCat(parts..., record.guessed_json
                                   ? "; for plain text, pass --json-lines=false"
                                   : ""));
  };
  nlohmann::json json =
      nlohmann::json::parse(line, nullptr, /*allow_exceptions=*/false);
  if (json.is_discarded()) {
    const std::string masked = MaskNonFinite(line);
    json = nlohmann::json::parse(masked, nullptr, /*allow_exceptions=*/false);
    if (json.is_discarded()) {
      const bool multiline = OpensWith(line, "[") ||
                             absl::StripAsciiWhitespace(line) == "{" ||
                             line.starts_with(' ') || line.starts_with('\t') ||
                             line.ends_with(',');
      return refuse("not one JSON object: syntax error ",
                    JsonErrorPlace(masked), multiline ? kConvert : "");
    }
  }
  if (!json.is_object()) {
    return refuse("a JSON ", json.type_name(), ", expected an object",
                  json.is_array() ? kConvert : "");
  }
  if (FindField(json, field) == nullptr) {
    return refuse("missing key ", field, "; ", FieldAdvice(json));
  }
  return json;
}

constexpr char kIdsAreNoText[] =
    "holds token ids, not text; tokenize makes shards of them if its first "
    "input does too";

absl::StatusOr<std::string> TextOfObject(const DocumentRecord& record,
                                         const std::string& field) {
  ASSIGN_OR_RETURN(const nlohmann::json json, ParseRecord(record, field));
  const nlohmann::json& text = *FindField(json, field);
  if (text.is_string()) return text.get<std::string>();
  if (text.is_null()) return "";
  if (IsIdList(text)) {
    return absl::InvalidArgumentError(absl::StrCat(field, ": ", kIdsAreNoText));
  }
  std::string advice;
  if (text.is_object()) {
    advice = "; " + FieldAdvice(json);
  } else if (text.is_array() && !text.empty() && text[0].is_object()) {
    advice = absl::StrCat("; ", kConversationAdvice);
  }
  return absl::InvalidArgumentError(
      absl::StrCat(field, ": not a string", advice));
}

// Half a character is a fault only in the field that is read.
absl::StatusOr<std::string> TextOfJsonLine(DocumentRecord record,
                                           const std::string& field) {
  if (auto plain = ScanJsonField(record.content, field))
    return *std::move(plain);
  const std::vector<size_t> halves = MaskSurrogates(&record.content);
  absl::StatusOr<std::string> text = TextOfObject(record, field);
  if (halves.empty() || !text.ok()) return text;
  // Another mask changes the text only if one of the halves lies in it.
  for (const size_t at : halves) record.content.replace(at + 2, 4, "fffc");
  if (TextOfObject(record, field) == text) return text;
  return absl::InvalidArgumentError(absl::StrCat(
      field,
      ": half a surrogate pair, which is no character, at or after byte ",
      halves[0], " of the line; leave such records out with --skip-bad"));
}

absl::StatusOr<std::vector<int64_t>> IntegersOf(const nlohmann::json& list,
                                                const std::string& field) {
  std::vector<int64_t> values;
  if (list.is_array()) values.reserve(list.size());
  for (const nlohmann::json& value : list) {
    if (value.is_boolean()) {
      values.push_back(value.get<bool>() ? 1 : 0);
    } else if (value.is_number_integer()) {
      values.push_back(value.get<int64_t>());
    }
  }
  if (list.is_null() || (list.is_array() && values.size() == list.size()))
    return values;
  return absl::InvalidArgumentError(field + ": not a list of whole numbers");
}

}  // namespace

absl::StatusOr<std::vector<int64_t>> IdsOf(DocumentRecord record,
                                           DocumentForm form,
                                           const std::string& field) {
  if (!record.problem.empty())
    return absl::InvalidArgumentError(record.problem);
  if (form == DocumentForm::kJsonLines) {
    // Neither can be in the ids, but either may be in another field.
    ReplaceInvalidUtf8(&record.content);
    MaskSurrogates(&record.content);
    ASSIGN_OR_RETURN(const nlohmann::json json, ParseRecord(record, field));
    ASSIGN_OR_RETURN(record.ids, IntegersOf(*FindField(json, field), field));
    const std::string name =
        field.substr(0, field.rfind('.') + 1) + kAttentionMask;
    const nlohmann::json* const mask = FindField(json, name);
    if (mask != nullptr && !mask->is_null()) {
      ASSIGN_OR_RETURN(record.mask, IntegersOf(*mask, name));
    }
  } else if (!record.content.empty()) {
    return absl::InvalidArgumentError(
        field +
        ": holds text, not a list of token ids; store ids as lists in Parquet, "
        "Arrow or JSON Lines");
  }
  if (record.mask.empty() ||
      (form == DocumentForm::kJsonLines && record.ids.empty()))
    return std::move(record.ids);
  if (record.mask.size() != record.ids.size()) {
    return absl::InvalidArgumentError(
        absl::StrCat(record.ids.size(), " token ids, but ", kAttentionMask,
                     " has ", record.mask.size(), " values"));
  }
  std::vector<int64_t> ids;
  for (size_t i = 0; i < record.ids.size(); ++i) {
    if (record.mask[i] != 0) ids.push_back(record.ids[i]);
  }
  return ids;
}

bool HoldsTokenIds(FileSystem* fs, const std::string& path,
                   const TextOptions& options) {
  if (options.field.empty()) return false;
  if (options.field.ends_with("input_ids")) return true;
  if (path == kStandardInput) return false;
  absl::StatusOr<DocumentReader> reader =
      DocumentReader::Open(fs, path, options);
  for (int i = 0; i < 16 && reader.ok(); ++i) {
    DocumentRecord record;
    if (!reader->Next(&record).value_or(false)) break;
    if (reader->form() == DocumentForm::kTable && !record.content.empty())
      break;
    const auto ids = IdsOf(std::move(record), reader->form(), options.field);
    if (ids.ok() && !ids->empty()) return true;
  }
  return false;
}

absl::Status CheckDecoded(const DocumentRecord& record, DocumentForm form,
                          uint64_t* line) {
  const absl::string_view text = record.content;
  const std::optional<size_t> bad = FindInvalidUtf8(text);
  if (!bad.has_value()) return absl::OkStatus();
  const bool is_cell = form == DocumentForm::kTable;
  if (line != nullptr && !is_cell) {
    const auto line_ends = [](absl::string_view part) {
      return static_cast<uint64_t>(std::ranges::count(part, '\n'));
    };
    *line = form == DocumentForm::kFiles
                ? 1 + line_ends(text.substr(0, *bad))
                : record.line - line_ends(text.substr(*bad));
  }
  const size_t start = is_cell ? 0 : text.rfind('\n', *bad) + 1;
  const char* unit = is_cell ? "cell" : "line";
  if (start == 0 && !record.begins) unit = "passage that begins in this line";
  if (record.encoding == kEvidentUtf8) {
    return absl::InvalidArgumentError(
        absl::StrCat("not UTF-8 at byte ", *bad - start, " of the ", unit,
                     "; the rest of the file is mostly UTF-8, so leave such "
                     "records out with --skip-bad, or repair them"));
  }
  const bool is_binary = record.encoding.empty();
  return absl::InvalidArgumentError(absl::StrCat(
      "not ", is_binary ? "UTF-8" : Printable(record.encoding), " at byte ",
      *bad - start, " of the ", unit, "; ",
      is_binary ? "write the table again with UTF-8 strings"
                : "name the file's encoding, as in --encoding cp1252",
      ", or leave such records out with --skip-bad"));
}

absl::StatusOr<DocumentText> TextOf(DocumentRecord record, DocumentForm form,
                                    const std::string& field, uint64_t* line) {
  if (!record.problem.empty())
    return absl::InvalidArgumentError(record.problem);
  if (!record.ids.empty()) {
    return absl::InvalidArgumentError(absl::StrCat(field, ": ", kIdsAreNoText));
  }
  RETURN_IF_ERROR(CheckDecoded(record, form, line));
  DocumentText out;
  if (form != DocumentForm::kJsonLines) {
    out.text = std::move(record.content);
  } else {
    ASSIGN_OR_RETURN(out.text, TextOfJsonLine(std::move(record),
                                              field.empty() ? "text" : field));
  }
  if (out.text.find('\0') != std::string::npos) {
    if (form == DocumentForm::kJsonLines || form == DocumentForm::kTable)
      return DocumentText{.text = "", .has_nul = true};
    return absl::InvalidArgumentError(
        "a NUL character, which no text has: is it the right file? UTF-16 "
        "without a byte order mark needs --encoding, such as utf-16le");
  }
  return out;
}

std::string BlankRecords::Note(const std::string& path) const {
  std::string note;
  if (nulls_ > 0) absl::StrAppend(&note, ": rows with a null text: ", nulls_);
  if (empty_ > 0) {
    absl::StrAppend(&note, note.empty() ? ":" : ";",
                    " records with an empty text: ", empty_);
  }
  return note.empty() ? "" : path + note;
}

absl::StatusOr<DocumentReader> DocumentReader::Open(FileSystem* fs,
                                                    const std::string& path,
                                                    const TextOptions& options,
                                                    const TextPlace& from) {
  DocumentReader reader;
  reader.path_ = path;
  reader.replaces_bytes_ = reader.replaces_escapes_ = options.replaces_invalid;
  if (path != kStandardInput) {
    ASSIGN_OR_RETURN(
        reader.table_,
        TableReader::Open(fs, path,
                          options.field.empty() ? "text" : options.field));
  }
  if (reader.table_ == nullptr) {
    RETURN_IF_ERROR(reader.OpenText(fs, options));
  } else {
    reader.form_ = DocumentForm::kTable;
    if (!options.encoding.empty() || !options.detect_json ||
        options.form == DocumentForm::kJsonLines) {
      reader.note_ = "--encoding and --json-lines have no effect on a table";
    }
  }
  const bool by_line = options.form == DocumentForm::kLines;
  if ((by_line || options.form == DocumentForm::kFiles) &&
      reader.form_ != options.form) {
    reader.note_ =
        absl::StrCat("each record is one document, so --document-per-",
                     by_line ? "line" : "file", " has no effect");
  }
  if (reader.table_ != nullptr) {
    RETURN_IF_ERROR(reader.SkipRows(from.lines));
    return reader;
  }
  while (reader.taken_ < from.bytes) {
    if (reader.buffer_at_ == reader.buffer_.size()) {
      RETURN_IF_ERROR(reader.Fill());
    }
    if (reader.buffer_.empty()) {
      return absl::OutOfRangeError(absl::StrCat(
          path, ": ends at byte ", reader.taken_, ", before ", from.bytes));
    }
    reader.buffer_at_ =
        std::min<uint64_t>(from.bytes - reader.taken_, reader.buffer_.size());
    reader.taken_ += reader.buffer_at_;
  }
  reader.lines_ = from.lines;
  return reader;
}

absl::Status DocumentReader::ReadAhead(size_t bytes) {
  std::string more;
  while (!ended_ && buffer_.size() - buffer_at_ < bytes) {
    buffer_.erase(0, std::exchange(buffer_at_, 0));
    RETURN_IF_ERROR(source_->Next(&more));
    ended_ = more.empty();
    buffer_ += more;
  }
  return absl::OkStatus();
}

absl::Status DocumentReader::OpenText(FileSystem* fs,
                                      const TextOptions& options) {
  ASSIGN_OR_RETURN(source_, TextSource::Open(fs, path_));
  RETURN_IF_ERROR(ReadAhead(kDetectionBytes));
  const std::string encoding = EncodingOf(buffer_, options.encoding);
  encoding_ = encoding.empty() ? "UTF-8" : encoding;
  if (encoding.empty() && IsMostlyUtf8(buffer_)) encoding_ = kEvidentUtf8;
  const bool flushes = !options.replaces_invalid;
  if (!encoding.empty()) {
    ASSIGN_OR_RETURN(
        source_, DecodeText(path_, encoding, flushes,
                            std::exchange(buffer_, ""), std::move(source_)));
    unit_bytes_ = UnitBytesOf(encoding);
    replaces_bytes_ = false;
    ended_ = false;
    RETURN_IF_ERROR(ReadAhead(kDetectionBytes));
  }
  const absl::string_view head = absl::StripPrefix(
      absl::string_view(buffer_).substr(0, kDetectionBytes), kByteOrderMark);
  if (const auto format = TableFormatOf({head.data(), head.size()})) {
    return absl::InvalidArgumentError(absl::StrCat(
        path_, ": ",
        *format == TableFormat::kParquet ? "a Parquet" : "an Arrow",
        " table cannot be read through a pipe or a compressor: name the file "
        "itself"));
  }
  DetectForm(head, options);
  // Among LF line ends, a stray CR is part of the text.
  cr_ends_lines_ =
      absl::StrContains(head, '\r') && !absl::StrContains(head, '\n');
  if (options.small_reads) {
    // All that was read for the detection would have one position.
    ASSIGN_OR_RETURN(source_,
                     TextSource::Open(fs, path_, /*small_reads=*/true));
    if (!encoding.empty()) {
      ASSIGN_OR_RETURN(source_, DecodeText(path_, encoding, flushes, "",
                                           std::move(source_)));
    }
    buffer_.clear();
    ended_ = false;
    RETURN_IF_ERROR(ReadAhead(kByteOrderMark.size() + 1));
  }
  if (form_ == DocumentForm::kTable) {
    csv_ = true;
    if (options.encoding.empty()) replaces_bytes_ = false;
    ASSIGN_OR_RETURN(
        table_,
        TableReader::OpenCsv(
            path_, std::string(absl::StripPrefix(buffer_, kByteOrderMark)),
            std::move(source_),
            options.field.empty() ? "text" : options.field));
  }
  return absl::OkStatus();
}

void DocumentReader::DetectForm(absl::string_view head,
                                const TextOptions& options) {
  form_ = options.form;
  if (!options.detect_json || form_ == DocumentForm::kJsonLines) return;
  if (form_ == DocumentForm::kFiles && options.field.empty()) return;
  const FileKind kind = KindOfFile(path_);
  const bool json = LooksLikeJson(head);
  if (kind == FileKind::kJson || absl::StripAsciiWhitespace(head).empty()) {
    if (kind == FileKind::kJson) form_ = DocumentForm::kJsonLines;
  } else if (!options.field.empty()) {
    form_ = json || OpensWith(head, "{") ? DocumentForm::kJsonLines
                                         : DocumentForm::kTable;
  } else if (!json) {
    if (kind == FileKind::kCsv && form_ != DocumentForm::kLines) {
      form_ = DocumentForm::kTable;
    }
  } else if (kind == FileKind::kText
                 ? HasMostlyObjects(head) && absl::StrContains(head, "\"text\"")
                 : !OnlyStartsWithJson(head)) {
    form_ = DocumentForm::kJsonLines;
    guessed_json_ = true;
  } else {
    note_ =
        "starts like JSON, but is read as plain text; for JSON Lines, pass "
        "--field or --json-lines";
  }
}

absl::StatusOr<std::string> DocumentReader::ReadWhole() {
  std::string text;
  if (!ended_) {
    ASSIGN_OR_RETURN(text, ReadText(source_.get(), path_, kMaxDocumentBytes));
  }
  text.insert(0, std::string(absl::StripPrefix(buffer_, kByteOrderMark)));
  return WithLineFeeds(std::move(text));
}

std::string DocumentReader::WithLineFeeds(std::string text) const {
  absl::StrReplaceAll({{"\r\n", "\n"}}, &text);
  if (cr_ends_lines_) std::replace(text.begin(), text.end(), '\r', '\n');
  return text;
}

absl::StatusOr<std::string> DocumentReader::TakeToCut(size_t bytes) {
  RETURN_IF_ERROR(ReadAhead(bytes + kCutBytes));
  absl::string_view text = absl::string_view(buffer_).substr(buffer_at_);
  past_end_ = text.size() < bytes + kCutBytes;
  if (!past_end_)
    text =
        text.substr(0, bytes + FindPassageCut(text.substr(bytes, kCutBytes)));
  buffer_at_ += text.size();
  taken_ += text.size();
  return WithLineFeeds(std::string(text));
}

absl::StatusOr<bool> DocumentReader::NextPassage(DocumentRecord* record) {
  // A passage belongs to the range that has its multiple of kPassageBytes.
  const uint64_t offset = taken_ % kPassageBytes;
  if (past_end_ || (!streams_ && taken_ - offset >= end_)) return false;
  record->begins = taken_ == 0;
  std::string& text = record->content;
  ASSIGN_OR_RETURN(text, TakeToCut(kPassageBytes - offset));
  record->ends = past_end_;
  record->line = lines_ += std::ranges::count(text, '\n') + record->begins;
  if (!record->begins) return !text.empty();
  if (absl::StartsWith(text, kByteOrderMark))
    text.erase(0, kByteOrderMark.size());
  return !record->ends || !absl::StripAsciiWhitespace(text).empty();
}

absl::Status DocumentReader::Error(const std::string& reason) const {
  return absl::InvalidArgumentError(
      absl::StrCat(path_, ":", lines_ + (csv_ ? 1 : 0), ": ", reason));
}

absl::Status DocumentReader::Fill() {
  buffer_at_ = 0;
  if (!ended_) RETURN_IF_ERROR(source_->Next(&buffer_));
  ended_ = ended_ || buffer_.empty();
  if (ended_) buffer_.clear();
  return absl::OkStatus();
}

absl::StatusOr<bool> DocumentReader::NextLine(std::string* line) {
  line->clear();
  ++lines_;
  while (true) {
    const size_t end = cr_ends_lines_
                           ? buffer_.find_first_of("\r\n", buffer_at_)
                           : buffer_.find('\n', buffer_at_);
    const bool found = end != std::string::npos;
    const size_t stop = found ? end : buffer_.size();
    if (line->size() + stop - buffer_at_ > kMaxDocumentBytes) {
      return Error(
          absl::StrCat("line longer than ", kMaxDocumentBytes, " bytes"));
    }
    line->append(buffer_, buffer_at_, stop - buffer_at_);
    const size_t next = found ? end + 1 : stop;
    taken_ += next - buffer_at_;
    buffer_at_ = next;
    if (found && buffer_[end] == '\r') {  // An LF may belong to it.
      if (buffer_at_ == buffer_.size()) RETURN_IF_ERROR(Fill());
      if (buffer_[buffer_at_] == '\n') {
        ++buffer_at_;
        ++taken_;
      }
    }
    if (found) break;
    RETURN_IF_ERROR(Fill());
    if (!ended_) continue;
    if (line->empty()) return false;
    break;
  }
  if (absl::EndsWith(*line, "\r")) line->pop_back();
  if (lines_ == 1 && absl::StartsWith(*line, kByteOrderMark)) {
    line->erase(0, kByteOrderMark.size());
  }
  return true;
}

absl::StatusOr<bool> DocumentReader::NextRow(DocumentRecord* record) {
  TableCell cell;
  TableCell mask;
  ASSIGN_OR_RETURN(const bool more, table_->Next(&cell, &mask));
  if (!more) return false;
  record->line = ++lines_ + (csv_ ? 1 : 0);  // As a spreadsheet numbers rows.
  if (cell.text.size() > kMaxDocumentBytes) {
    return Error(
        absl::StrCat("document longer than ", kMaxDocumentBytes, " bytes"));
  }
  record->null = cell.null;
  record->stored = cell.stored;
  record->content = cell.text;
  record->ids = std::move(cell.ids);
  record->mask = std::move(mask.ids);
  record->problem = std::move(cell.problem);
  taken_ += record->content.size() + record->ids.size();
  return true;
}

StoredRow DocumentReader::StoredSizeOf(const DocumentRecord& record) const {
  if (record.stored.bytes > 0) return record.stored;
  const auto starts_character = [](char byte) { return (byte & 0xC0) != 0x80; };
  const int64_t units =
      unit_bytes_ == 0
          ? std::ssize(record.content)
          : std::ranges::count_if(record.content, starts_character);
  const int line_ends = form_ == DocumentForm::kParagraphs ? 2 : 1;
  return {static_cast<double>((units + line_ends) * std::max(1, unit_bytes_))};
}

absl::Status DocumentReader::SkipRows(uint64_t rows) {
  for (DocumentRecord skipped; lines_ < rows;) {
    ASSIGN_OR_RETURN(const bool more, NextRow(&skipped));
    if (!more) return Error(absl::StrCat("the table ends before row ", rows));
  }
  return absl::OkStatus();
}

absl::Status DocumentReader::Select(uint64_t begin, uint64_t end,
                                    uint64_t size) {
  begin_ = begin;
  end_ = end < size ? end : UINT64_MAX;
  if (table_ != nullptr) {
    const std::optional<uint64_t> row = table_->Select(begin, end);
    streams_ = !row.has_value();
    lines_ = row.value_or(lines_);
    if (streams_ && !csv_ && begin > 0) {
      path_ = absl::StrCat(table_->path(), ", from byte ", begin);
      lines_ = 0;
    }
    return absl::OkStatus();
  }
  streams_ = form_ == DocumentForm::kFiles ||
             !source_->Seek(begin > 0 ? begin - 1 : source_->position());
  if (streams_ || begin == 0) return absl::OkStatus();
  // A line belongs to the range in which it starts, and a paragraph to that in
  // which the blank line before it starts.
  buffer_.clear();
  buffer_at_ = 0;
  ended_ = false;
  taken_ = begin - 1;
  absl::StrAppend(&path_, ", from byte ", begin);
  if (form_ == DocumentForm::kContinuous)
    return TakeToCut(kPassageBytes - taken_ % kPassageBytes).status();
  std::string line;
  ASSIGN_OR_RETURN(bool more, NextLine(&line));
  while (more && form_ == DocumentForm::kParagraphs) {
    past_end_ = taken_ >= end_;
    if (past_end_) break;
    ASSIGN_OR_RETURN(more, NextLine(&line));
    if (absl::StripAsciiWhitespace(line).empty()) break;
  }
  return absl::OkStatus();
}

absl::StatusOr<bool> DocumentReader::Next(DocumentRecord* record) {
  ASSIGN_OR_RETURN(const bool more, NextInRange(record));
  if (!more) return false;
  record->encoding = encoding_;
  if (replaces_bytes_) ReplaceInvalidUtf8(&record->content);
  if (replaces_escapes_ && form_ == DocumentForm::kJsonLines)
    MaskSurrogates(&record->content);
  return true;
}

absl::StatusOr<bool> DocumentReader::NextInRange(DocumentRecord* record) {
  if (!streams_) return NextInFile(record);
  // A stream's document lies where the reader stands after reading it.
  while (!ahead_.has_value() || position() < begin_) {
    ASSIGN_OR_RETURN(const bool more, NextInFile(&ahead_.emplace()));
    if (more) continue;
    ahead_.reset();
    return false;
  }
  if (position() >= end_) return false;
  *record = *std::exchange(ahead_, std::nullopt);
  return true;
}

absl::StatusOr<bool> DocumentReader::NextInFile(DocumentRecord* record) {
  if (table_ != nullptr) return NextRow(record);
  if (form_ == DocumentForm::kContinuous) return NextPassage(record);
  std::string& text = record->content;
  text.clear();
  if (form_ == DocumentForm::kFiles) {
    if (lines_ > 0) return false;
    record->line = ++lines_;
    ASSIGN_OR_RETURN(text, ReadWhole());
    return !absl::StripAsciiWhitespace(text).empty();
  }
  record->guessed_json = guessed_json_;
  std::string line;
  while (true) {
    const bool beyond = !streams_ && taken_ >= end_;
    if (past_end_ || (beyond && form_ != DocumentForm::kParagraphs))
      return false;
    ASSIGN_OR_RETURN(const bool more, NextLine(&line));
    if (!more) return !text.empty();
    if (absl::StripAsciiWhitespace(line).empty()) {
      past_end_ = beyond;
      if (text.empty()) continue;
      return true;
    }
    if (text.empty()) {
      text.swap(line);
    } else {
      text.append("\n").append(line);
    }
    record->line = lines_;
    if (form_ != DocumentForm::kParagraphs) return true;
    if (text.size() > kMaxDocumentBytes) {
      return Error(absl::StrCat("document longer than ", kMaxDocumentBytes,
                                " bytes; blank lines separate documents"));
    }
  }
}

}  // namespace diloco
