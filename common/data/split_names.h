// Recognises training, validation and test data by file and directory names,
// with the keywords of the `datasets` library.
#ifndef COMMON_DATA_SPLIT_NAMES_H_
#define COMMON_DATA_SPLIT_NAMES_H_

#include <string>
#include <vector>

#include "absl/strings/string_view.h"

namespace diloco {

inline constexpr char kTrainSplit[] = "train";
// As in the `datasets` library, this name stands for all splits together.
inline constexpr char kAllSplits[] = "all";

// Returns "train", "validation" or "test" if `word` is a keyword of that split,
// as "dev" is of "validation". Otherwise it returns "".
std::string SplitOfKeyword(absl::string_view word);

// Returns the split whose keyword occurs in a file or directory name, or "" if
// none does. If there are several keywords, the last one counts. Case is
// ignored.
std::string SplitOfName(absl::string_view name);

// Returns the directory, with its slash, that holds all of `paths`; may be "".
std::string SharedDirectoryOf(const std::vector<std::string>& paths);

// Returns a warning if the names of `paths`, which are about to be read
// together, mark some but not all of them as held-out data. Otherwise it
// returns "".
std::string HeldOutWarning(const std::vector<std::string>& paths);

}  // namespace diloco

#endif  // COMMON_DATA_SPLIT_NAMES_H_
