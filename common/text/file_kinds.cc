#include "common/text/file_kinds.h"

#include <algorithm>
#include <initializer_list>
#include <string_view>

#include "absl/strings/ascii.h"
#include "absl/strings/strip.h"
#include "common/io/pattern.h"
#include "common/text/system_files.h"
#include "common/text/table_reader.h"
#include "common/text/text_source.h"

namespace diloco {
namespace {

bool NameMatchesAny(std::string_view path,
                    std::initializer_list<std::string_view> patterns) {
  const std::string_view name = path.substr(path.rfind('/') + 1);
  return std::ranges::any_of(patterns, [&](std::string_view pattern) {
    return MatchesPattern(pattern, name);
  });
}

}  // namespace

std::string PlainNameOf(const std::string& path) {
  const std::string lower =
      absl::AsciiStrToLower(path.substr(path.rfind('/') + 1));
  absl::string_view rest = lower;
  for (const char* compressed : {".gz", ".zst", ".zstd", ".xz", ".bz2"}) {
    if (absl::ConsumeSuffix(&rest, compressed)) break;
  }
  return std::string(rest);
}

FileKind KindOfFile(const std::string& path) {
  const std::string name = PlainNameOf(path);
  // The largest folders have plain text.
  if (NameMatchesAny(name, {"*.txt"})) return FileKind::kText;
  if (NameMatchesAny(name, {"*.parquet"})) return FileKind::kParquet;
  if (NameMatchesAny(name, {"*.arrow", "*.feather"})) return FileKind::kArrow;
  if (NameMatchesAny(name, {"*.json", "*.jsonl", "*.ndjson"})) {
    return FileKind::kJson;
  }
  if (NameMatchesAny(name, {"*.csv", "*.tsv"})) return FileKind::kCsv;
  if (NameMatchesAny(name, {"*.tar", "*.tgz", "*.zip", "*.h5", "*.hdf5"})) {
    return FileKind::kArchive;
  }
  return FileKind::kUnknown;
}

FileStorage StorageOfName(const std::string& path) {
  if (NameMatchesAny(absl::AsciiStrToLower(path), {"*.gz", "*.zst", "*.zstd"}))
    return FileStorage::kCompressed;
  const FileKind kind = KindOfFile(path);
  if (kind == FileKind::kParquet) return FileStorage::kParquet;
  return kind == FileKind::kArrow ? FileStorage::kArrow : FileStorage::kPlain;
}

FileStorage StorageOfContent(std::string_view head) {
  if (const auto format = TableFormatOf(head)) {
    return *format == TableFormat::kParquet ? FileStorage::kParquet
                                            : FileStorage::kArrow;
  }
  const absl::string_view magic(head.data(), head.size());
  return IsGzip(magic) || IsZstd(magic) ? FileStorage::kCompressed
                                        : FileStorage::kPlain;
}

bool IsCorpusMetadata(const std::string& path) {
  return IsSystemFile(path) ||
         NameMatchesAny(path, {".*", "README", "README.*", "LICENSE",
                               "LICENSE.*", "__pycache__", "__MACOSX"}) ||
         NameMatchesAny(
             path, {"dataset_info*.json", "dataset_dict.json", "state.json",
                    "config.json", "cache-*.arrow", "dummy_data.zip", "*.lock",
                    "*.incomplete", "models--*"}) ||
         NameMatchesAny(path, {"_SUCCESS", "_metadata", "_common_metadata",
                               "_temporary", "_committed_*", "_started_*"}) ||
         NameMatchesAny(path, {"dataset.json", "unfinished.json*",
                               "train-*.bin*", "valid.bin*"}) ||
         NameMatchesAny(path,
                        {"tokenizer*.json", "*.model", "added_tokens.json",
                         "special_tokens_map.json", "chat_template.jinja",
                         "additional_chat_templates*"});
}

bool IsSupportFile(const std::string& path) {
  return NameMatchesAny(absl::AsciiStrToLower(path),
                        {"*.py", "*.sh", "*.ipynb", "*.md", "*.rst", "*.yaml",
                         "*.yml", "*.toml", "*.log", "*.png", "*.jpg"}) ||
         NameMatchesAny(
             absl::AsciiStrToLower(path),
             {"*.md5", "*.sha1", "*.sha256", "md5sum*", "sha*sum", "sha*sums*",
              "checksum*", "changelog*", "citation*", "licen[cs]e*", "notice*",
              "readme*", "makefile", "requirements.txt"});
}

bool DescribesDataset(const std::string& path) {
  return NameMatchesAny(path, {"meta.json", "metadata.json", "manifest.json",
                               "schema.json", "stats.json", "statistics.json"});
}

bool IsSourceFile(const std::string& path) {
  return IsSupportFile(path) ||
         NameMatchesAny(
             path,
             {"*.[ch]",   "*.cc",   "*.[ch]pp", "*.cu",    "*.cs",    "*.go",
              "*.rs",     "*.java", "*.kt",     "*.scala", "*.swift", "*.[jt]s",
              "*.[jt]sx", "*.rb",   "*.php",    "*.lua",   "*.jl",    "*.sql",
              "*.css",    "*.html", "*.cmake"});
}

}  // namespace diloco
