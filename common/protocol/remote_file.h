// The coordinator answers a request for a version with a chain of these files,
// which the reader downloads and applies in order.
#ifndef COMMON_PROTOCOL_REMOTE_FILE_H_
#define COMMON_PROTOCOL_REMOTE_FILE_H_

#include <cstdint>

#include "common/io/digest.h"

namespace diloco {

struct RemoteFile {
  // True for a snapshot, false for the change to `version`.
  bool image = false;
  uint64_t version = 0;
  uint64_t bytes = 0;
  Digest digest;
  Digest result_digest;  // The fragment's digest after this file.
};

}  // namespace diloco

#endif  // COMMON_PROTOCOL_REMOTE_FILE_H_
