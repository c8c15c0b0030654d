// Closes a daemon's existing directory to other users. FileSystem::Posix()
// creates private files, but an earlier release, a copy or a volume's mount may
// have left open ones.
#ifndef COMMON_IO_MAKE_PRIVATE_H_
#define COMMON_IO_MAKE_PRIVATE_H_

#include <string>
#include <vector>

namespace diloco {

// Removes the group's and others' permissions from the entries of `dir` whose
// names match one of the glob patterns `own`, and from their contents. It skips
// symbolic links, other users' files and subdirectories that are private.
//
// The user may have named a directory that also serves other purposes. `dir`
// itself therefore changes only if it holds nothing else, only its owner may
// write to it, and it is neither the working directory nor the home directory.
//
// A failure is only logged, because some file systems have no modes.
void MakePrivate(const std::string& dir, const std::vector<std::string>& own);

}  // namespace diloco

#endif  // COMMON_IO_MAKE_PRIVATE_H_
