#include "common/corpus/source_checks.h"

#include <algorithm>
#include <set>
#include <vector>

#include "absl/strings/str_cat.h"
#include "common/base/status_macros.h"
#include "common/corpus/source_files.h"
#include "common/corpus/source_reader.h"
#include "common/io/pattern.h"
#include "common/text/dataset_directory.h"
#include "common/text/documents.h"
#include "common/text/secret_files.h"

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

}  // namespace

absl::Status CheckEncodingOfSource(FileSystem* fs, const RecipeSource& source,
                                   const std::string& root) {
  constexpr uint64_t kCheckedBytes = 32 << 20;
  constexpr uint64_t kCheckedFiles = 128;
  if (!source.hub.empty() || source.spec.skip_bad || source.token_ids)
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
