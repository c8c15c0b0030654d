// Files by a pattern, as a shell's.
#ifndef COMMON_IO_PATTERN_H_
#define COMMON_IO_PATTERN_H_

#include <string>
#include <string_view>
#include <vector>

#include "absl/status/statusor.h"
#include "absl/strings/string_view.h"
#include "common/io/file_system.h"

namespace diloco {

// With *, ? and [...]; a hidden name only by a pattern that begins with a dot.
bool MatchesPattern(std::string_view pattern, std::string_view name);

// `path` itself when there is such a file; else those whose name matches its
// last part, sorted, without directories. NOT_FOUND says how many did not.
absl::StatusOr<std::vector<std::string>> FilesMatching(FileSystem* fs,
                                                       const std::string& path);

// Paths of files, which commas separate. Where a file is there only with a
// comma in its path, that is one.
std::vector<std::string> SplitPaths(FileSystem* fs, absl::string_view paths);

}  // namespace diloco

#endif  // COMMON_IO_PATTERN_H_
