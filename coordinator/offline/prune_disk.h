// Deletes old models from a local run, for `dilococtl prune`. It needs neither
// free space nor the directory's lock, so it works on a full disk and beside a
// coordinator, which learns of the deletions from deletion_marks.h.
#ifndef COORDINATOR_OFFLINE_PRUNE_DISK_H_
#define COORDINATOR_OFFLINE_PRUNE_DISK_H_

#include <cstdint>
#include <vector>

#include "absl/status/statusor.h"
#include "coordinator/offline/run_archive.h"

namespace diloco {

// Lists the versions of the models that were whole before a prune.
struct PrunedVersions {
  std::vector<uint64_t> deleted, kept;
};

// Deletes every file that neither the `spared` models nor a start needs.
absl::StatusOr<PrunedVersions> PruneDisk(RunArchive& archive,
                                         const std::vector<KeptModel>& spared,
                                         bool dry_run);

}  // namespace diloco

#endif  // COORDINATOR_OFFLINE_PRUNE_DISK_H_
