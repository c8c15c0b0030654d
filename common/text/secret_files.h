// Recognises private keys, credentials and environment files, so that a folder
// or a pattern does not turn them into training text.
#ifndef COMMON_TEXT_SECRET_FILES_H_
#define COMMON_TEXT_SECRET_FILES_H_

#include <string>
#include <vector>

#include "absl/status/status.h"
#include "common/io/file_system.h"

namespace diloco {

inline constexpr char kLooksSecret[] =
    "looks like a private key, credentials or an environment file";

// Goes by the file's name, and by the content of a small file. Returns false
// for a file that cannot be opened, or that is on the hub.
bool IsSecretFile(FileSystem* fs, const std::string& path);

// Returns INVALID_ARGUMENT if any of `paths` is such a file.
absl::Status RefuseSecretFiles(FileSystem* fs,
                               const std::vector<std::string>& paths);

}  // namespace diloco

#endif  // COMMON_TEXT_SECRET_FILES_H_
