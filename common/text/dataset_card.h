// Reads the `configs` of a dataset card, which is the YAML header of a
// repository's README.md. The configs say which files make up each subset and
// split.
#ifndef COMMON_TEXT_DATASET_CARD_H_
#define COMMON_TEXT_DATASET_CARD_H_

#include <map>
#include <string>
#include <vector>

#include "absl/status/statusor.h"
#include "common/io/file_system.h"

namespace diloco {

struct DatasetSubset {
  std::string name;
  bool is_default = false;
  std::string data_dir;  // Empty, or a path that ends with a slash.
  // The patterns of each split, relative to `data_dir`. If there are none, the
  // file names decide.
  std::map<std::string, std::vector<std::string>> splits;
  std::vector<std::string> other_keys;  // Options for the loader.
};

struct DatasetCard {
  bool exists = false;
  std::vector<DatasetSubset> subsets;
};

// Returns INVALID_ARGUMENT if the card has `configs` that cannot be read.
absl::StatusOr<DatasetCard> ReadDatasetCard(FileSystem* fs,
                                            const std::string& dir);

// Returns whether the relative path `name` matches a card's pattern, in which
// ** stands for any depth of directories.
bool MatchesDataPattern(const std::string& pattern, const std::string& name);

}  // namespace diloco

#endif  // COMMON_TEXT_DATASET_CARD_H_
