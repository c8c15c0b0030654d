// Cuts a file's name into the words that may name a split.
#ifndef COMMON_DATA_NAME_WORDS_H_
#define COMMON_DATA_NAME_WORDS_H_

#include <string>
#include <vector>

#include "absl/strings/ascii.h"
#include "absl/strings/str_split.h"
#include "absl/strings/string_view.h"
#include "absl/strings/strip.h"
#include "common/data/split_names.h"

namespace diloco {

// Returns the words in lower case. A word ends at one of `separators`, or where
// camel case begins another. A keyword loses a suffix such as that of
// "testset".
inline std::vector<std::string> WordsOfName(absl::string_view name,
                                            absl::string_view separators) {
  std::string spaced;
  for (size_t i = 0; i < name.size(); ++i) {
    // "DevOps" and "DevGuide" name no split, and "DevSet" has a suffix.
    if (i > 0 && absl::ascii_islower(name[i - 1]) &&
        absl::ascii_isupper(name[i]) && !spaced.ends_with("dev"))
      spaced.push_back(separators[0]);
    spaced.push_back(absl::ascii_tolower(name[i]));
  }
  std::vector<std::string> words =
      absl::StrSplit(spaced, absl::ByAnyChar(separators), absl::SkipEmpty());
  for (std::string& word : words) {
    for (const char* suffix : {"set", "sets", "data", "dataset", "split"}) {
      const absl::string_view stem = absl::StripSuffix(word, suffix);
      if (!SplitOfKeyword(stem).empty()) word.resize(stem.size());
    }
  }
  return words;
}

}  // namespace diloco

#endif  // COMMON_DATA_NAME_WORDS_H_
