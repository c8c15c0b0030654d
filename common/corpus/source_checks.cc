#include "common/corpus/source_checks.h"

#include <algorithm>
#include <set>
#include <vector>

#include "absl/strings/ascii.h"
#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_split.h"
#include "common/base/status_macros.h"
#include "common/base/utf8.h"
#include "common/corpus/source_files.h"
#include "common/corpus/source_reader.h"
#include "common/corpus/text_memo.h"
#include "common/hub/hub_dataset.h"
#include "common/io/pattern.h"
#include "common/text/dataset_directory.h"
#include "common/text/documents.h"
#include "common/text/secret_files.h"
#include "common/text/text_encoding.h"
#include "common/text/utf8_share.h"

namespace diloco {
namespace {

// The later reading reports every other fault of the file.
absl::Status CheckEncodingOfFile(FileSystem* fs, const std::string& path,
                                 const TextOptions& options, uint64_t limit) {
  absl::StatusOr<DocumentReader> reader =
      DocumentReader::Open(fs, path, options);
  for (uint64_t bytes = 0; reader.ok() && bytes < limit;) {
    DocumentRecord record;
    if (!reader->Next(&record).value_or(false)) break;
    uint64_t line = record.line;
    const absl::Status decoded = CheckDecoded(record, reader->form(), &line);
    if (!decoded.ok())
      return WithContext(decoded, absl::StrCat(path, ":", line));
    bytes += record.content.size() + 1;
  }
  return absl::OkStatus();
}

// Returns the first lines that are not blank, or none for a binary table.
std::vector<std::string> FirstLinesOfFile(FileSystem* fs,
                                          const std::string& path,
                                          const std::string& encoding,
                                          size_t count) {
  absl::StatusOr<DocumentReader> reader =
      DocumentReader::Open(fs, path,
                           {.form = DocumentForm::kLines,
                            .detect_json = false,
                            .encoding = encoding});
  std::vector<std::string> lines;
  if (!reader.ok() || reader->form() != DocumentForm::kLines) return lines;
  for (DocumentRecord record;
       lines.size() < count && reader->Next(&record).value_or(false);)
    lines.push_back(record.content);
  return lines;
}

bool LooksLikeColumnName(absl::string_view cell) {
  return !cell.empty() && cell.size() <= 40 &&
         std::ranges::count(cell, ' ') <= 3 &&
         !absl::ascii_isdigit(cell.front()) &&
         !absl::StrContains(".,;:!?", cell.back());
}

bool LooksLikeTabTable(const std::vector<std::string>& lines) {
  if (lines.size() < 3) return false;
  std::vector<std::string> names = absl::StrSplit(lines[0], '\t');
  const auto tabs = std::ssize(names) - 1;
  // The index of pandas has no name, but unlike an indentation it has values.
  if (names[0].empty() && !lines[1].starts_with('\t'))
    names.erase(names.begin());
  if (tabs == 0 || !std::ranges::all_of(names, LooksLikeColumnName))
    return false;
  // "Chapter 1" and "Chapter 2" begin a table of contents.
  const size_t space = names[0].find(' ');
  if (space != std::string::npos &&
      lines[1].starts_with(names[0].substr(0, space + 1)))
    return false;
  for (size_t i = 1; i < lines.size(); ++i) {
    const std::string& line = lines[i];
    if (std::ranges::count(line, '\t') == tabs) {
      if (std::ranges::count(line, '"') % 2 == 0 ||
          !absl::StrContains(line, "\t\""))
        continue;
      return true;
    }
    // A quoted cell may hold tabs and line ends.
    return absl::StrContains(line, "\t\"") ||
           (line.starts_with('"') && std::ranges::count(line, '"') % 2 == 1);
  }
  return true;
}

absl::Status RefuseUndeclaredTable(FileSystem* fs, const std::string& path,
                                   const TextOptions& options) {
  constexpr size_t kCheckedLines = 50;
  // A text has one of these two forms without any choice of the user's.
  const bool is_open = options.detect_json && options.field.empty() &&
                       (options.form == DocumentForm::kParagraphs ||
                        options.form == DocumentForm::kContinuous);
  if (!is_open || HasRecords(KindOfFile(path)) || IsSourceFile(path))
    return absl::OkStatus();
  if (!LooksLikeTabTable(
          FirstLinesOfFile(fs, path, options.encoding, kCheckedLines)))
    return absl::OkStatus();
  return absl::InvalidArgumentError(
      absl::StrCat(Printable(path),
                   ": looks like a table with tabs between its columns. Choose "
                   "the column of the text with --field, or train on every "
                   "column with --document-per-line or --document-per-file"));
}

absl::Status RefuseEncodingOfUtf8(FileSystem* fs, const std::string& path,
                                  const std::string& encoding, size_t limit) {
  if (EncodingOf("", encoding).empty() || UnitBytesOf(encoding) > 0)
    return absl::OkStatus();
  const auto source = TextSource::Open(fs, path);
  std::string head;
  for (std::string more; source.ok() && head.size() < limit &&
                         (*source)->Next(&more).ok() && !more.empty();)
    head += more;
  // A byte order mark overrides the option, and a binary table ignores it.
  if (EncodingOf(head, encoding) != EncodingOf("", encoding) ||
      StorageOfContent(head) != FileStorage::kPlain || !IsMostlyUtf8(head))
    return absl::OkStatus();
  return absl::InvalidArgumentError(
      absl::StrCat(Printable(path), ": is mostly UTF-8, which reading it as ",
                   Printable(encoding),
                   " would garble. Omit --encoding, and leave any other "
                   "records out with --skip-bad"));
}

}  // namespace

absl::Status CheckReadingOfFiles(FileSystem* fs,
                                 const std::vector<std::string>& paths,
                                 const TextOptions& options) {
  constexpr size_t kCheckedBytes = 32 << 20;
  const size_t count = std::min<size_t>(paths.size(), 1024);
  for (size_t i = 0; i < count; ++i) {
    const std::string& path = paths[i * paths.size() / count];
    if (path == kStandardInput || IsHubUrl(path)) continue;
    RETURN_IF_ERROR(RefuseEncodingOfUtf8(fs, path, options.encoding,
                                         kCheckedBytes / count));
    RETURN_IF_ERROR(RefuseUndeclaredTable(fs, path, options));
  }
  return absl::OkStatus();
}

absl::Status CheckReadingOfSource(FileSystem* fs, const RecipeSource& source,
                                  const std::string& root) {
  constexpr size_t kCheckedFiles = 128;
  if (!source.hub.empty()) return absl::OkStatus();
  const TextOptions options = ReadingOf(source);
  std::vector<std::string> paths;
  for (const RecipeFile& file : source.files) {
    const std::string& path = paths.emplace_back(JoinPath(root, file.name));
    if (source.spec.skip_bad || !options.detect_json ||
        options.form == DocumentForm::kFiles || paths.size() > kCheckedFiles ||
        KindOfFile(path) != FileKind::kJson)
      continue;
    const auto lines = FirstLinesOfFile(fs, path, options.encoding, 1);
    if (lines.empty() ||
        !absl::StartsWith(absl::StripAsciiWhitespace(lines[0]), "["))
      continue;
    return absl::InvalidArgumentError(
        absl::StrCat(Printable(path),
                     ": a JSON array, expected an object; JSON Lines have one "
                     "object per line: convert with `jq -c '.[]'`"));
  }
  return CheckReadingOfFiles(fs, paths, options);
}

absl::Status CheckEncodingOfSource(FileSystem* fs, const RecipeSource& source,
                                   const std::string& root) {
  constexpr uint64_t kCheckedBytes = 32 << 20;
  constexpr uint64_t kCheckedFiles = 128;
  if (!source.hub.empty() || source.spec.skip_bad || source.token_ids)
    return absl::OkStatus();
  TextMemo* const memo = TextMemo::current;
  if (memo != nullptr && std::ranges::count(memo->decodable, source.spec) > 0)
    return absl::OkStatus();
  uint64_t total = 0;
  for (const RecipeFile& file : source.files)
    total += TextBytesOf(source, file);
  const bool is_small = total <= kCheckedBytes;
  const uint64_t all = source.files.size();
  const uint64_t count = is_small ? all : std::min(all, kCheckedFiles);
  const TextOptions options = ReadingOf(source);
  for (uint64_t i = 0; i < count; ++i) {
    const std::string path = JoinPath(root, source.files[i * all / count].name);
    RETURN_IF_ERROR(CheckEncodingOfFile(
        fs, path, options, is_small ? kCheckedBytes : kCheckedBytes / count));
  }
  if (memo != nullptr) memo->decodable.push_back(source.spec);
  return absl::OkStatus();
}

absl::Status CheckSavedSourceForSecrets(FileSystem* fs,
                                        const RecipeSource& source,
                                        const std::string& path) {
  // A strict source was checked when it was listed.
  if (source.strict || !source.hub.empty()) return absl::OkStatus();
  std::set<std::string> named;
  for (const std::string& one : SplitPaths(fs, path))
    named.insert(ResolvedPath(one));
  const std::string root = RootOfSource(path, source.directory);
  std::vector<std::string> secrets;
  for (const RecipeFile& file : source.files) {
    const std::string one = JoinPath(root, file.name);
    if (IsSecretFile(fs, one) && !named.contains(ResolvedPath(one)))
      secrets.push_back(one);
  }
  if (secrets.empty()) return absl::OkStatus();
  return absl::InvalidArgumentError(absl::StrCat(
      ListSome(secrets), ": ", kLooksSecret,
      ", and sites may have fetched it as text. Replace the secret, and move "
      "the file away: the run then continues without the piece that had it. If "
      "it is no secret, list all files of the text in `path`"));
}

}  // namespace diloco
