// Deletes the snapshots, changes and uploads that the run no longer needs, and
// more of them when the disk is full.
#ifndef COORDINATOR_RUNTIME_PRUNER_H_
#define COORDINATOR_RUNTIME_PRUNER_H_

#include <cstdint>
#include <functional>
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
  // and damaged files, the recent snapshots but the newest two, the models of
  // keep.every, the uploads that the newest snapshot covers, what readers hold,
  // the other models that are not pinned, and last the covered changes. Models
  // and changes go only if that can end the shortage, and if the previous
  // deletion has freed space.
  //
  // After the uploads, it offers `write_snapshot` each fragment whose snapshot
  // would fit. If that writes one, MakeRoom returns. Call it again once the
  // snapshot's record is durable, because only then may the covered files go.
  void MakeRoom(uint64_t free_bytes,
                const std::function<bool(uint32_t)>& write_snapshot = nullptr);
  // Moves the file of a rejected update aside for inspection, so that it is not
  // deleted with its round.
  void KeepEvidence(const UpdateRefused& refused);

 private:
  uint64_t FreeBytes() const;
  bool HasFree(uint64_t bytes) const { return FreeBytes() >= bytes; }
  // Returns the version of the `age`-th newest snapshot, counted from 0.
  std::optional<uint64_t> Snapshot(uint32_t fragment, size_t age) const;
  bool SnapshotFits(uint32_t fragment) const;
  // As VersionStore::FilesToKeep, without the files given up for room.
  KeptFiles FilesToKeep(uint32_t fragment, uint64_t recent,
                        const std::vector<KeptModel>& models) const;
  // Returns about how many stored bytes neither `models` nor a start needs.
  // `without_changes` includes what DropCoveredChanges would delete.
  uint64_t BytesBeyond(const std::vector<KeptModel>& models,
                       bool without_changes = false) const;
  // Whether giving up every model that may go would leave `free_bytes` free.
  bool CanFree(uint64_t free_bytes, bool without_changes) const;
  // Returns the versions of the snapshots that it has deleted.
  std::vector<uint64_t> Apply(uint32_t fragment, uint64_t recent,
                              const std::vector<KeptModel>& models,
                              size_t evidence, Instant now);
  // Prunes all fragments to `recent` snapshots, and keeps no evidence. If
  // that frees no space, no model is given up until the space appears, or until
  // `patience` has passed.
  void Shrink(uint64_t recent, Instant now, absl::Duration patience);
  // Returns the kept models, apart from those that are merely recent.
  std::vector<KeptModel> NeededModels() const;
  // Whether the model needs a file from before the `age`-th newest snapshot.
  bool ReachesBack(const KeptModel& kept, size_t age) const;
  // Whether the model is pinned, or would free no space.
  bool MustStay(const KeptModel& kept) const;
  bool HasOwnFiles(const KeptModel& kept) const;
  void GiveUpModels(uint32_t most_worth, size_t age, uint64_t free_bytes,
                    const std::function<bool()>& done);
  void DropCoveredUploads(uint32_t fragment);
  // Returns false if no change is left to go, or if deleting them is no use.
  bool DropCoveredChanges(uint64_t free_bytes);

  const CoordinatorOptions& options_;
  VersionStore& versions_;
  SpoolStore& spools_;
  ModelKeeper& keeper_;
  const uint32_t fragments_;
  // The files of a fragment that go for room, unless a model needs them.
  struct Covered {
    uint64_t checked = 0;  // The snapshot that DropCoveredUploads last checked.
    uint64_t version = 0;  // The last snapshot that was intact.
    uint64_t round = 0;    // Its round. The uploads go up to this one.
    uint64_t changes_from = 0;  // The changes before this version go.
  };
  std::vector<Covered> covered_;
  // Space that a deletion should have freed and has not, for example because of
  // a volume snapshot or a process that has the files open.
  struct AwaitedSpace {
    uint64_t free_bytes = 0;  // The free space that will show its arrival.
    Instant until = {};
  } awaited_;
};

}  // namespace diloco

#endif  // COORDINATOR_RUNTIME_PRUNER_H_
