// Writes the run file of a fork from that of its trunk.
#ifndef COORDINATOR_CLI_BRANCH_FILE_H_
#define COORDINATOR_CLI_BRANCH_FILE_H_

#include <string>

#include "absl/status/status.h"

namespace diloco {

// The new file differs only in where the run writes: its state directory, its
// exports and its store get the file's name as a suffix. Returns
// INVALID_ARGUMENT unless both files are in one directory, because the paths in
// them are relative to it.
absl::Status WriteBranchFile(const std::string& trunk,
                             const std::string& branch);

}  // namespace diloco

#endif  // COORDINATOR_CLI_BRANCH_FILE_H_
