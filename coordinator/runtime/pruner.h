// Deletes the snapshots, changes and uploads that the run no longer needs, and
// more of them when the disk is full.
#ifndef COORDINATOR_RUNTIME_PRUNER_H_
#define COORDINATOR_RUNTIME_PRUNER_H_

#include <cstdint>
#include <vector>

#include "coordinator/runtime/coordinator.h"
#include "coordinator/store/spool.h"
#include "coordinator/store/version_store.h"

namespace diloco {

// This class is not thread-safe. Recovery uses it first, and then the
// StepQueue's thread.
class Pruner {
 public:
  Pruner(const CoordinatorOptions& options, VersionStore& versions,
         SpoolStore& spools);

  // Deletes a fragment's old files, except those that recovery, readers or the
  // run file's `keep` need.
  void Prune(uint32_t fragment);
  // Prunes all fragments. Until `free_bytes` are free it then deletes the
  // oldest snapshots, those of keep.every after all others, but never the
  // newest two. After that it deletes the uploads that the newest snapshot
  // covers.
  void MakeRoom(uint64_t free_bytes);
  // Moves the file of a rejected update aside for inspection, so that it is not
  // deleted with its round.
  void KeepEvidence(const UpdateRefused& refused);

 private:
  bool HasFree(uint64_t bytes) const;
  // Returns the version of the `age`-th newest snapshot, counted from 0.
  std::optional<uint64_t> Snapshot(uint32_t fragment, size_t age) const;
  void PruneUploads(uint32_t fragment, uint64_t round, size_t evidence);
  void DropSnapshots(const KeptImages& spared, uint64_t free_bytes);
  void DropCoveredUploads(uint32_t fragment);

  const CoordinatorOptions& options_;
  VersionStore& versions_;
  SpoolStore& spools_;
  const KeptImages kept_;
  const uint32_t fragments_;
  // For each fragment, this is the snapshot that DropCoveredUploads last
  // checked.
  std::vector<uint64_t> covered_by_;
};

}  // namespace diloco

#endif  // COORDINATOR_RUNTIME_PRUNER_H_
