// Decides whether the names of a folder's or a pattern's files divide them into
// splits. A keyword alone does not: dev-blog-posts.jsonl may be training text.
#ifndef COMMON_TEXT_SPLIT_LAYOUT_H_
#define COMMON_TEXT_SPLIT_LAYOUT_H_

#include <string>
#include <vector>

#include "absl/status/statusor.h"

namespace diloco {

struct SplitLayout {
  // Every file has its split in its name, as on the hub.
  bool is_divided = false;
  // Otherwise, these files may or may not be training text. If there are none,
  // all files are read.
  std::vector<std::string> doubtful = {};
};

SplitLayout JudgeSplitLayout(const std::vector<std::string>& paths);

// A list may be a shell's expansion of a pattern. If `paths` has training data
// beside paths that are plainly held out, this returns those of `split`, or
// INVALID_ARGUMENT if `split` is empty. Any other list is returned whole.
absl::StatusOr<std::vector<std::string>> SelectListedPaths(
    std::vector<std::string> paths, const std::string& split);

}  // namespace diloco

#endif  // COMMON_TEXT_SPLIT_LAYOUT_H_
