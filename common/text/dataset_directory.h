// Selects the files of a directory as the library that wrote it would: the
// current files of one split, once each. docs/data.md lists the layouts.
#ifndef COMMON_TEXT_DATASET_DIRECTORY_H_
#define COMMON_TEXT_DATASET_DIRECTORY_H_

#include <string>
#include <vector>

#include "absl/functional/function_ref.h"
#include "absl/status/statusor.h"
#include "common/io/file_system.h"
#include "common/text/text_options.h"

namespace diloco {

// Returns the files to read, and tells `note` what was selected and what was
// skipped. Returns INVALID_ARGUMENT for an unsupported layout, or with the
// choices if the split, the subset or the format is ambiguous.
absl::StatusOr<std::vector<std::string>> FindDatasetFiles(
    FileSystem* fs, const std::string& dir, const TextOptions& options,
    absl::FunctionRef<void(const std::string&)> note);

// Returns those of `files`, the matches of `pattern`, that are in the wanted
// split. Errors are as for FindDatasetFiles.
absl::StatusOr<std::vector<std::string>> SelectMatchedFiles(
    FileSystem* fs, const std::string& pattern, std::vector<std::string> files,
    const TextOptions& options,
    absl::FunctionRef<void(const std::string&)> note);

// Lists the first few of `paths`, and says how many more there are.
std::string ListSome(const std::vector<std::string>& paths);

// Returns `path` with all links resolved, or unchanged if it does not exist.
std::string ResolvedPath(const std::string& path);

}  // namespace diloco

#endif  // COMMON_TEXT_DATASET_DIRECTORY_H_
