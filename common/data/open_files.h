// Checks the limit on open files, for code that keeps every shard open.
#ifndef COMMON_DATA_OPEN_FILES_H_
#define COMMON_DATA_OPEN_FILES_H_

#include <cstdint>

#include "absl/status/status.h"

namespace diloco {

// Returns INVALID_ARGUMENT, with the limit, once too few descriptors remain for
// connections and checkpoints. Call it before opening each of the `shards`
// files.
absl::Status CheckOpenFileLimit(uint64_t shards);

}  // namespace diloco

#endif  // COMMON_DATA_OPEN_FILES_H_
