// Provides the file system for the few files that are meant to be passed on: a
// model that the user exports, a new run file and the hub's cache.
#ifndef COMMON_IO_SHARED_FILE_SYSTEM_H_
#define COMMON_IO_SHARED_FILE_SYSTEM_H_

#include "common/io/file_system.h"

namespace diloco {

// Returns a file system whose new files and directories follow the umask. Those
// of FileSystem::Posix() are for their owner alone. docs/security.md lists
// every use.
FileSystem* SharedFileSystem();

}  // namespace diloco

#endif  // COMMON_IO_SHARED_FILE_SYSTEM_H_
