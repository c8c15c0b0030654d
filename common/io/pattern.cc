#include "common/io/pattern.h"

#include <fnmatch.h>

#include <algorithm>
#include <climits>

#include "absl/strings/ascii.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_split.h"
#include "common/base/status_macros.h"

namespace diloco {

bool MatchesPattern(std::string_view pattern, std::string_view name) {
  // Each file of a corpus meets a hundred patterns, and most fail at one end.
  const auto differ = [](char wanted, char found) {
    return wanted != found && wanted != '*' && wanted != '?' && wanted != '[' &&
           wanted != ']' && wanted != '\\';
  };
  if (!pattern.empty() && !name.empty() &&
      (differ(pattern.front(), name.front()) ||
       differ(pattern.back(), name.back())))
    return false;
  // Most of the others are an extension.
  if (pattern.starts_with("*.") &&
      std::ranges::all_of(pattern.substr(2), absl::ascii_isalnum))
    return !name.starts_with('.') && name.ends_with(pattern.substr(1));
  return fnmatch(std::string(pattern).c_str(), std::string(name).c_str(),
                 FNM_PERIOD) == 0;
}

absl::StatusOr<std::vector<std::string>> FilesMatching(
    FileSystem* fs, const std::string& path) {
  if (fs->Exists(path)) return std::vector<std::string>{path};
  const std::string dir = DirName(path);
  const std::string pattern = path.substr(path.rfind('/') + 1);
  const auto around = fs->List(dir);
  if (!around.ok()) {
    return absl::NotFoundError(
        absl::StrCat(path, ": there is no directory ", dir));
  }
  std::vector<std::string> found;
  for (const std::string& name : *around) {
    if (!MatchesPattern(pattern, name)) continue;
    const std::string match = JoinPath(dir, name);
    if (!fs->List(match).ok()) found.push_back(match);
  }
  if (found.empty()) {
    return absl::NotFoundError(
        absl::StrCat(path, " is not a file, and none of the ", around->size(),
                     " in ", dir, " matches it"));
  }
  std::sort(found.begin(), found.end());
  return found;
}

std::vector<std::string> SplitPaths(FileSystem* fs, absl::string_view paths) {
  const std::vector<std::string> parts = absl::StrSplit(paths, ',');
  const auto is_file = [fs](const std::string& path) {
    return fs->Exists(path) && !fs->List(path).ok();
  };
  std::vector<std::string> found;
  for (size_t i = 0; i < parts.size();) {
    std::string path = parts[i];
    size_t next = i + 1;
    while (next < parts.size() && path.size() < PATH_MAX && !is_file(path)) {
      absl::StrAppend(&path, ",", parts[next++]);
    }
    if (!is_file(path)) path = parts[i], next = i + 1;
    found.push_back(path);
    i = next;
  }
  return found;
}

}  // namespace diloco
