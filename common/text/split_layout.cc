#include "common/text/split_layout.h"

#include <algorithm>
#include <iterator>
#include <set>

#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_split.h"
#include "common/base/utf8.h"
#include "common/data/name_words.h"
#include "common/data/split_names.h"
#include "common/text/dataset_directory.h"
#include "common/text/file_kinds.h"

namespace diloco {
namespace {

// Among so many files of plain text, some titles have a keyword by chance.
constexpr size_t kManyTitles = 20;
constexpr size_t kMaxScripts = 10;  // More are the corpus itself.

struct SplitClue {
  std::string path;
  std::string split;  // Empty if the name has no keyword.
  // The other words of the part of the path that has the keyword. It is empty
  // for test/a.txt and test-01.txt, and "wiki " for wiki.test.txt.
  std::string subject;
};

std::string SubjectOfName(absl::string_view name) {
  std::string subject;
  for (const absl::string_view word : WordsOfName(name, "-._= 0123456789")) {
    static constexpr absl::string_view kFillers[] = {"of",    "data", "set",
                                                     "split", "part", "shard"};
    if (SplitOfKeyword(word).empty() && std::ranges::count(kFillers, word) == 0)
      absl::StrAppend(&subject, word, " ");
  }
  return subject;
}

// `start` is the length of the directory that all files share.
SplitClue ClueOfPath(const std::string& path, size_t start) {
  std::vector<std::string> parts = absl::StrSplit(path.substr(start), '/');
  // Capitals may begin words.
  const std::string name = parts.back().substr(0, PlainNameOf(path).size());
  const std::string stem = name.substr(0, name.rfind('.'));
  parts.pop_back();
  // A directory decides before the file does, and a deeper one first.
  std::ranges::reverse(parts);
  for (const std::string& part : parts) {
    const std::string split = SplitOfName(part);
    if (!split.empty()) return {path, split, SubjectOfName(part)};
  }
  // The names that push_to_hub gives may end with a hash.
  return {path, SplitOfName(name),
          SubjectOfName(stem.substr(0, stem.find("-of-0")))};
}

// Returns the split of each path that is plainly held out, and "" for the
// others. All are "" if the list has no training data.
std::vector<std::string> HeldOutSplitsOf(std::vector<std::string> paths) {
  for (std::string& path : paths) {
    std::ranges::replace(path, '*', '-');
    if (path.ends_with('/')) path.pop_back();
  }
  const size_t start = SharedDirectoryOf(paths).size();
  std::vector<SplitClue> clues;
  std::set<std::string> trained;  // The subjects of the training paths.
  bool names_training = false;
  for (const std::string& path : paths) {
    const SplitClue& clue = clues.emplace_back(ClueOfPath(path, start));
    if (clue.split.empty() || clue.split == kTrainSplit)
      trained.insert({clue.subject, std::string()});
    names_training |= clue.split == kTrainSplit;
  }
  std::vector<std::string> splits;
  for (const SplitClue& clue : clues) {
    // A directory such as ~/dev counts only beside a training split.
    const bool is_plain =
        clue.split != kTrainSplit && trained.contains(clue.subject) &&
        (names_training || SplitOfName(clue.path.substr(clue.path.rfind('/') +
                                                        1)) == clue.split) &&
        (HasRecords(KindOfFile(clue.path)) || !IsSourceFile(clue.path));
    splits.push_back(is_plain ? clue.split : "");
  }
  return splits;
}

}  // namespace

absl::StatusOr<std::vector<std::string>> SelectListedPaths(
    std::vector<std::string> paths, const std::string& split) {
  const std::vector<std::string> splits = HeldOutSplitsOf(paths);
  const std::string wanted = SplitOfKeyword(split);
  std::vector<std::string> held_out;
  std::vector<std::string> chosen;
  for (size_t i = 0; i < paths.size(); ++i) {
    if (!splits[i].empty()) held_out.push_back(paths[i]);
    if (wanted == (splits[i].empty() ? kTrainSplit : splits[i]))
      chosen.push_back(paths[i]);
  }
  if (held_out.empty() || split == kAllSplits) return paths;
  if (!chosen.empty()) return chosen;
  if (!split.empty()) {
    return absl::InvalidArgumentError(absl::StrCat(
        ListSome(paths), ": none is in the split ", Printable(split)));
  }
  return absl::InvalidArgumentError(absl::StrCat(
      ListSome(held_out),
      ": named like a validation or test split, but listed with training "
      "data. Leave that out, or pass --split all to read it too"));
}

SplitLayout JudgeSplitLayout(const std::vector<std::string>& paths) {
  const size_t start = SharedDirectoryOf(paths).size();
  std::vector<SplitClue> clues;
  std::set<std::string> splits;
  std::set<std::string> trained = {""};  // The subjects of the training files.
  for (const std::string& path : paths) {
    const SplitClue& clue = clues.emplace_back(ClueOfPath(path, start));
    splits.insert(clue.split);
    if (clue.split.empty() || clue.split == kTrainSplit)
      trained.insert(clue.subject);
  }
  if (splits.size() <= 1) return {};
  const auto is_clear = [&](const SplitClue& clue) {
    return !clue.split.empty() && trained.contains(clue.subject);
  };
  if (std::ranges::all_of(clues, is_clear)) return {.is_divided = true};
  // A few scripts may lie beside the splits.
  std::vector<SplitClue> data = clues;
  const size_t scripts = std::erase_if(data, [](const SplitClue& clue) {
    return IsSourceFile(clue.path) && !HasRecords(KindOfFile(clue.path));
  });
  if (scripts <= kMaxScripts && std::ranges::all_of(data, is_clear) &&
      std::ranges::any_of(data, [&](const SplitClue& clue) {
        return clue.split != data[0].split;
      }))
    return {.is_divided = true};
  // Source code has its own tests and training scripts.
  if (2 * std::ranges::count_if(paths, IsSourceFile) > std::ssize(paths) &&
      4 * std::ranges::count_if(paths, HasRecords, KindOfFile) <
          std::ssize(paths))
    return {};
  const auto is_title = [&](const SplitClue& clue) {
    return !HasRecords(KindOfFile(clue.path)) &&
           (paths.size() >= kManyTitles ||
            absl::StrContains(PlainNameOf(clue.path), ' '));
  };
  // Beside train.txt, a file without a keyword may be held out as well.
  const bool names_training =
      std::ranges::any_of(clues, [](const SplitClue& clue) {
        return clue.split == kTrainSplit &&
               (clue.subject.empty() || HasRecords(KindOfFile(clue.path)));
      });
  SplitLayout layout;
  for (const SplitClue& clue : clues) {
    if (clue.split == kTrainSplit) continue;
    if (clue.split.empty() ? names_training : is_clear(clue) || !is_title(clue))
      layout.doubtful.push_back(clue.path);
  }
  return layout;
}

}  // namespace diloco
