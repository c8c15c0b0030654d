// Deletes the snapshots, changes and uploads that the run no longer needs. It
// never deletes a kept model: a run that lacks room for its models waits.
#ifndef COORDINATOR_RUNTIME_PRUNER_H_
#define COORDINATOR_RUNTIME_PRUNER_H_

#include <cstdint>
#include <optional>
#include <vector>

#include "coordinator/runtime/coordinator.h"
#include "coordinator/runtime/model_keeper.h"
#include "coordinator/store/spool.h"
#include "coordinator/store/version_store.h"

namespace diloco {

// Returns the free space in which a version's files of `bytes` can be written.
// Files take whole blocks and metadata, and the journal must record them.
uint64_t RoomFor(uint64_t bytes);

// Pruner is not thread-safe. Recovery uses it first, and then the
// StepQueue's thread.
class Pruner {
 public:
  Pruner(const CoordinatorOptions& options, VersionStore& versions,
         SpoolStore& spools, ModelKeeper& keeper);

  // Deletes a fragment's old files, except those that recovery, readers,
  // keep.last or the kept models need.
  void Prune(uint32_t fragment);
  // Deletes the versions and uploads that a rollback has discarded, and the
  // temporary files of an earlier process. Call it before any outer step.
  void RemoveLeftovers(const State& state);
  // Prunes all fragments. Until `free_bytes` are free it then deletes temporary
  // and damaged files, the recent snapshots but the newest two, and last the
  // files that only a reader holds.
  void MakeRoom(uint64_t free_bytes);
  // Moves the file of a rejected update aside for inspection, so that it is not
  // deleted with its round.
  void KeepEvidence(const UpdateRefused& refused);

 private:
  bool HasFree(uint64_t bytes) const;
  // Returns the version of the `age`-th newest snapshot, counted from 0.
  std::optional<uint64_t> Snapshot(uint32_t fragment, size_t age) const;
  // Returns the versions of the snapshots that it has deleted.
  std::vector<uint64_t> Apply(uint32_t fragment, uint64_t recent,
                              size_t evidence, Instant now);
  // Prunes all fragments to `recent` snapshots, and keeps no evidence.
  void Shrink(uint64_t recent, Instant now);

  const CoordinatorOptions& options_;
  VersionStore& versions_;
  SpoolStore& spools_;
  ModelKeeper& keeper_;
  const uint32_t fragments_;
};

}  // namespace diloco

#endif  // COORDINATOR_RUNTIME_PRUNER_H_
