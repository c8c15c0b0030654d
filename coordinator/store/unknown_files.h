// Finds the files of a state directory by their names, among them those that a
// journal which lost its newest records can no longer explain.
#ifndef COORDINATOR_STORE_UNKNOWN_FILES_H_
#define COORDINATOR_STORE_UNKNOWN_FILES_H_

#include <cstdint>
#include <map>
#include <optional>
#include <string>
#include <vector>

#include "absl/status/statusor.h"
#include "common/io/file_system.h"

namespace diloco {

// The newest of a fragment that there can be files of.
struct KnownFiles {
  uint64_t version = 0;
  uint64_t round = 0;
};

// A blob, an image or a directory of spools in the state directory `dir` of a
// later version or round than `known` (by fragment) says; absent: there is
// none. Other files are nobody's business.
absl::StatusOr<std::optional<std::string>> FindUnknownFile(
    FileSystem* fs, const std::string& dir,
    const std::map<uint32_t, KnownFiles>& known);

// A file in the state directory that has the name of a version's file.
struct ListedFile {
  std::string path;
  uint32_t fragment = 0;
  uint64_t version = 0;
  std::string suffix;  // One of the three in state_dir.h.
  std::string ending;  // kStagedSuffix, kBrokenSuffix or nothing.
};
// Leaves out every file whose name the coordinator would not have chosen.
std::vector<ListedFile> ListVersionFiles(FileSystem* fs,
                                         const std::string& dir);

}  // namespace diloco

#endif  // COORDINATOR_STORE_UNKNOWN_FILES_H_
