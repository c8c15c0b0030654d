#include "common/data/split_names.h"

#include <algorithm>

#include "absl/strings/str_cat.h"
#include "common/base/utf8.h"
#include "common/data/name_words.h"

namespace diloco {

std::string SplitOfKeyword(absl::string_view word) {
  static constexpr struct {
    absl::string_view word;
    const char* split;
  } kKeywords[] = {{"train", kTrainSplit},
                   {"training", kTrainSplit},
                   {"validation", "validation"},
                   {"valid", "validation"},
                   {"dev", "validation"},
                   {"val", "validation"},
                   {"test", "test"},
                   {"testing", "test"},
                   {"eval", "test"},
                   {"evaluation", "test"}};
  for (const auto& keyword : kKeywords) {
    if (keyword.word == word) return keyword.split;
  }
  return "";
}

std::string SplitOfName(absl::string_view name) {
  std::string split;
  for (const std::string& word : WordsOfName(name, "/-._ 0123456789")) {
    const std::string found = SplitOfKeyword(word);
    if (!found.empty()) split = found;
  }
  return split;
}

std::string SharedDirectoryOf(const std::vector<std::string>& paths) {
  if (paths.empty()) return "";
  absl::string_view shared = paths[0];
  for (const std::string& path : paths) {
    const auto end = std::ranges::mismatch(shared, path).in1;
    shared = shared.substr(0, static_cast<size_t>(end - shared.begin()));
  }
  return std::string(shared.substr(0, shared.rfind('/') + 1));
}

std::string HeldOutWarning(const std::vector<std::string>& paths) {
  // The directories that all paths share say nothing about any one of them.
  const size_t start = SharedDirectoryOf(paths).size();
  std::vector<std::string> held_out;
  for (const std::string& path : paths) {
    const std::string split = SplitOfName(path.substr(start));
    if (!split.empty() && split != kTrainSplit) held_out.push_back(path);
  }
  if (held_out.empty() || held_out.size() == paths.size()) return "";
  return absl::StrCat(
      Printable(held_out[0]),
      held_out.size() > 1 ? absl::StrCat(" and ", held_out.size() - 1, " more")
                          : "",
      ": named like a validation or test split, but read with the rest");
}

}  // namespace diloco
