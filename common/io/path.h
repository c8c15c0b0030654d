// Paths as people write them, for whoever takes one from a command line.
#ifndef COMMON_IO_PATH_H_
#define COMMON_IO_PATH_H_

#include <string>

#include "common/io/file_system.h"

namespace diloco {

// "dir/", as a shell completes it, is "dir": names beside it and below it are
// made from that. "/" stays.
std::string WithoutSlash(std::string dir);

// Whether `path` is missing or an empty directory, so that output written there
// replaces nothing.
inline bool IsVacant(FileSystem* fs, const std::string& path) {
  const auto names = fs->List(path);
  return names.ok() ? names->empty() : !fs->Exists(path);
}

}  // namespace diloco

#endif  // COMMON_IO_PATH_H_
