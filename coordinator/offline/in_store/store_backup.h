// Backs up a run in a store to a directory, and restores it into an empty
// prefix. The backup has the run's journal in its local form, its small files
// and encrypted keys, and the objects of its retained versions. docs/formats.md
// gives the layout. Only a few slices are in memory at a time.
#ifndef COORDINATOR_OFFLINE_IN_STORE_STORE_BACKUP_H_
#define COORDINATOR_OFFLINE_IN_STORE_STORE_BACKUP_H_

#include <cstdint>
#include <functional>
#include <string>

#include "absl/status/statusor.h"
#include "common/io/file_system.h"
#include "coordinator/core/facts.h"
#include "coordinator/offline/access_copy.h"
#include "coordinator/offline/run_copy.h"
#include "coordinator/offline/verify.h"
#include "coordinator/remote/store_run.h"

namespace diloco {

// Writes nothing to the store, and is safe while a coordinator runs. `out` must
// be vacant, and appears only when it is durable and verified. An older version
// that retention deletes meanwhile is left out, and so is a damaged one, which
// the result lists. If retention deletes the newest version, the backup begins
// again. `progress` gets the bytes so far.
absl::StatusOr<RunCopy> BackUpStore(
    Mirror& mirror, const std::string& out,
    const std::function<void(uint64_t bytes)>& progress);

// Checks a store run's backup, and reports as VerifyStateDir does.
absl::StatusOr<bool> VerifyStoreBackup(
    FileSystem* fs, const std::string& backup,
    const std::function<void(const Finding&)>& report);

// Verifies the backup, copies it into the store, and starts a new lineage at
// its newest version, as RestoreBackup does. `lead` makes `store` the leader.
// Until the restore has finished, coordinators and tools refuse the prefix, and
// a restore of the same backup continues it. Returns ALREADY_EXISTS if the
// prefix holds anything else of a run.
absl::StatusOr<LineageStarted> RestoreIntoStore(
    const std::string& backup, StoreRun& store,
    const std::function<absl::Status()>& lead, const std::string& lineage,
    const std::function<void(uint64_t bytes)>& progress,
    const AccessCopy& access = AccessCopy());

}  // namespace diloco

#endif  // COORDINATOR_OFFLINE_IN_STORE_STORE_BACKUP_H_
