// Provides the file system for caches that a team may share.
#ifndef COMMON_IO_SHARED_FILE_SYSTEM_H_
#define COMMON_IO_SHARED_FILE_SYSTEM_H_

#include "common/io/file_system.h"

namespace diloco {

// Returns a file system like FileSystem::Posix(), except that the umask alone
// decides who may write the files that it creates. A run's state and
// credentials do not use it, so only their owner can write them.
FileSystem* SharedFileSystem();

}  // namespace diloco

#endif  // COMMON_IO_SHARED_FILE_SYSTEM_H_
