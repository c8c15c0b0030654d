// Recycles a downloaded file that is no longer needed: the next download in its
// directory overwrites it. The file's pages are still in the page cache, and
// allocating new pages costs more than copying the data into them.
#ifndef COMMON_IO_SPARE_FILE_H_
#define COMMON_IO_SPARE_FILE_H_

#include <string>

#include "absl/status/status.h"
#include "common/io/file_system.h"

namespace diloco {

inline std::string SpareBeside(const std::string& path) {
  return JoinPath(DirName(path), "download.spare");
}

// Keeps `path` as its directory's spare instead of deleting it. Nothing may
// read the file afterwards.
inline absl::Status KeepAsSpare(FileSystem* fs, const std::string& path) {
  return fs->Rename(path, SpareBeside(path));
}

// Renames the spare to `path`, unless `path` exists or there is no spare.
// Returns true if it did so, in which case `path` has stale content.
inline bool TakeSpare(FileSystem* fs, const std::string& path) {
  return !fs->Exists(path) && fs->Exists(SpareBeside(path)) &&
         fs->Rename(SpareBeside(path), path).ok();
}

}  // namespace diloco

#endif  // COMMON_IO_SPARE_FILE_H_
