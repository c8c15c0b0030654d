// Connects the rule of kept_models.h with a running coordinator's files. It
// tells the code that deletes which models stay, notices those that are gone,
// and turns pins and the deletions of `dilococtl prune` into journal records.
#ifndef COORDINATOR_RUNTIME_MODEL_KEEPER_H_
#define COORDINATOR_RUNTIME_MODEL_KEEPER_H_

#include <cstdint>
#include <map>
#include <set>
#include <string>
#include <vector>

#include "absl/status/statusor.h"
#include "common/base/mutex.h"
#include "coordinator/runtime/coordinator.h"
#include "coordinator/store/version_store.h"

namespace diloco {

// Returns the models that keep.every selects. A plain number counts the
// versions of each fragment, so that a kept model costs the same with any
// number of them.
Cadence KeepEvery(const CoordinatorOptions& options);

// ModelKeeper is thread-safe. Only the thread that deletes files may call the
// methods that propose changes: Request, Forget and Audit.
class ModelKeeper {
 public:
  ModelKeeper(const CoordinatorOptions& options, VersionStore& versions)
      : options_(options), versions_(versions) {}

  // Returns the records that keep the models which a lower keep.last or an
  // upgrade would delete. A new keep.every needs none, because the journal
  // keeps each model by the cadence of its time.
  absl::StatusOr<std::vector<KeepChanged>> Adopt(const State& state) const;

  // Call it whenever records are durable.
  void Follow(const KeptModels& kept);
  // Returns the models to keep, with the proposed changes applied.
  std::vector<KeptModel> Models() const;
  // Returns the proposed changes that no earlier call has returned. Call Settle
  // with their number once they are durable.
  std::vector<KeepChanged> TakeProposals();
  void Settle(size_t count);

  // Returns what to tell the operator. `round_bytes` is the room that the run
  // needs to continue.
  absl::StatusOr<std::string> Request(const KeepRequest& request,
                                      const State& state, uint64_t round_bytes);
  // Stops keeping a model whose files are gone.
  void Forget(const KeptModel& kept, const std::string& why);
  // A store deletes these snapshots once its newest version is durable.
  void NoteDropping(uint32_t fragment, std::set<uint64_t> snapshots);
  // The store has lost a slice of this snapshot. Any thread may call it.
  void NoteDamaged(VersionIndex::Key snapshot);
  // Returns about how many bytes the local run's files take.
  uint64_t StoredBytes() const;
  // Returns about how many of those bytes `files` take, with the uploads behind
  // their changes.
  uint64_t BytesOf(uint32_t fragment, const KeptFiles& files) const;

  // Looks for the fragment's files of every promised model.
  void Audit(uint32_t fragment);
  // Returns the text of the health finding, or "" if no model is lost.
  std::string finding() const;

 private:
  // Returns the snapshots with a slice of the model below any of `prefixes`.
  absl::StatusOr<Restorable> ListStore(
      const std::vector<std::string>& prefixes) const;
  absl::StatusOr<std::string> Pin(const KeepRequest& request,
                                  const State& state, uint64_t round_bytes);
  absl::Status CheckRoom(const ModelVersion& model, uint64_t round_bytes) const;
  std::vector<KeptModel> Lost() const;
  void Propose(KeepChanged change);

  const CoordinatorOptions& options_;
  VersionStore& versions_;

  mutable Mutex mu_;
  KeptModels kept_ ABSL_GUARDED_BY(mu_);
  // The first `taken_` of these changes are on their way to the journal.
  std::vector<KeepChanged> proposed_ ABSL_GUARDED_BY(mu_);
  size_t taken_ ABSL_GUARDED_BY(mu_) = 0;
  // For each fragment, these are its own versions.
  std::map<uint32_t, std::set<uint64_t>> dropping_ ABSL_GUARDED_BY(mu_);
  std::set<VersionIndex::Key> damaged_ ABSL_GUARDED_BY(mu_);
  // Each pair is a fragment and the version of a model that lacks it.
  std::set<VersionIndex::Key> missing_ ABSL_GUARDED_BY(mu_);
};

}  // namespace diloco

#endif  // COORDINATOR_RUNTIME_MODEL_KEEPER_H_
