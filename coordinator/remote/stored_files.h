// The copies of the state directory's small files in a store.
#ifndef COORDINATOR_REMOTE_STORED_FILES_H_
#define COORDINATOR_REMOTE_STORED_FILES_H_

#include <string>

#include "absl/status/status.h"
#include "common/bucket/bucket.h"
#include "common/io/file_system.h"
#include "diloco/v1/store.pb.h"

namespace diloco {

// Deletes the copies that were outdated at `point`, and puts back from `dir`
// those that the store has lost. It spares every copy that is newer than the
// point, so a stale point does no harm. DATA_LOSS names a copy that neither
// has.
absl::Status TendStoredFiles(Bucket& bucket, const v1::JournalPoint& point,
                             FileSystem* fs, const std::string& dir);

}  // namespace diloco

#endif  // COORDINATOR_REMOTE_STORED_FILES_H_
