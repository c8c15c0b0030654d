// Compares the files that a journal needs with those on disk, without reading
// their content. That is quick enough to repeat beside a running coordinator.
#ifndef COORDINATOR_OFFLINE_MISSING_FILES_H_
#define COORDINATOR_OFFLINE_MISSING_FILES_H_

#include <cstdint>
#include <set>
#include <string>
#include <vector>

#include "coordinator/offline/run_archive.h"
#include "coordinator/offline/verify.h"

namespace diloco {

// Returns what a restart, a worker or a kept model lacks. The snapshots in
// `unusable` count as absent. Each text names the version that lacks a file, so
// two equal texts mean the same loss.
std::vector<Finding> FindMissingFiles(
    RunArchive& archive, const std::set<VersionIndex::Key>& unusable);

// Returns the version from which on all of the fragment's changes are on disk.
uint64_t FirstStoredChange(const RunArchive& archive, uint32_t fragment);
// Returns the version from which on the uploads of all rounds are on disk.
uint64_t FirstStoredRound(RunArchive& archive, uint32_t fragment);
// Returns the updates that are acknowledged and not yet aggregated.
std::vector<UpdateCommitted> PendingUpdates(const RunArchive& archive);

std::string FragmentVersionName(uint32_t fragment, uint64_t version);
std::string UpdateName(const UpdateCommitted& update);

}  // namespace diloco

#endif  // COORDINATOR_OFFLINE_MISSING_FILES_H_
