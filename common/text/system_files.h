// Recognises the files that desktops leave in folders.
#ifndef COMMON_TEXT_SYSTEM_FILES_H_
#define COMMON_TEXT_SYSTEM_FILES_H_

#include <string>

#include "absl/strings/ascii.h"

namespace diloco {

// Returns whether Windows, Office or macOS made the file or directory for its
// own use. Names that begin with a dot are skipped anyway.
inline bool IsSystemFile(const std::string& path) {
  const std::string name =
      absl::AsciiStrToLower(path.substr(path.rfind('/') + 1));
  return name == "thumbs.db" || name == "ehthumbs.db" ||
         name == "desktop.ini" || name == "$recycle.bin" ||
         name == "system volume information" || name == "icon\r" ||
         name.starts_with("~$") || name.ends_with(":zone.identifier");
}

}  // namespace diloco

#endif  // COMMON_TEXT_SYSTEM_FILES_H_
