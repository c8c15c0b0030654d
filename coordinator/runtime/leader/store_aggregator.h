// Implements the Aggregator of a run in a store. It holds no model: every
// version is a snapshot in the store, and tasks make the next one slice by
// slice.
#ifndef COORDINATOR_RUNTIME_LEADER_STORE_AGGREGATOR_H_
#define COORDINATOR_RUNTIME_LEADER_STORE_AGGREGATOR_H_

#include <cstdint>
#include <map>
#include <optional>
#include <string>
#include <vector>

#include "absl/functional/function_ref.h"
#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "common/base/mutex.h"
#include "coordinator/remote/download_holds.h"
#include "coordinator/remote/file_locator.h"
#include "coordinator/remote/leadership.h"
#include "coordinator/remote/manifest_cache.h"
#include "coordinator/remote/mender.h"
#include "coordinator/remote/slice_work.h"
#include "coordinator/remote/sweeper.h"
#include "coordinator/runtime/aggregator.h"
#include "coordinator/runtime/coordinator.h"
#include "coordinator/runtime/model_keeper.h"

namespace diloco {

// The methods that it adds to Aggregator are thread-safe.
class StoreAggregator final : public Aggregator {
 public:
  StoreAggregator(const CoordinatorOptions& options, VersionStore& versions,
                  ModelKeeper& keeper);
  ~StoreAggregator() override { StoreAggregator::Stop(); }

  absl::StatusOr<RunCreated> CreateRun(const Initialiser& initial) override;
  absl::Status Restore(uint32_t fragment, uint64_t version) override;
  // Retries for as long as the store fails. Returns CANCELLED after Stop.
  absl::StatusOr<VersionPublished> Step(const FoldOrder& order) override;
  absl::StatusOr<std::optional<SnapshotWritten>> WriteDueSnapshot(
      uint32_t) override {
    return std::nullopt;
  }
  uint64_t snapshots_skipped() const override { return 0; }
  void Start(const State& state) override;
  void OnDurable(const Fact& fact) override;
  void Stop() override;
  std::string trouble() const override;

  // Stores the manifest of an update whose slices are all valid, so that any
  // later leader finds them. Returns INVALID_ARGUMENT if `name` already has a
  // manifest with other slices.
  absl::Status KeepUpdate(const std::string& name,
                          const SliceManifest& manifest);

  SliceWork& work() { return work_; }
  ManifestCache& manifests() { return manifests_; }
  DownloadHolds& holds() { return holds_; }
  FileLocator& locator() { return locator_; }

 private:
  absl::StatusOr<SliceManifest> UpdateOf(const RoundClosed& closed,
                                         const RoundMember& member);
  // Returns the inputs of the step that makes `version`.
  absl::StatusOr<SlicedRound> Gather(const RoundClosed& closed,
                                     uint64_t version);
  absl::StatusOr<SlicedRound> GatherPublished(const VersionPart& part);
  // Chooses the files to delete once `published` is durable.
  void DropOldFiles(VersionPublished& published);
  absl::Status UntilItWorks(absl::FunctionRef<absl::Status()> attempt);

  const CoordinatorOptions& options_;
  Leadership& store_;
  VersionStore& versions_;
  ModelKeeper& keeper_;
  StopSignal stop_;
  SliceWork work_;
  ManifestCache manifests_;
  DownloadHolds holds_;
  Sweeper sweeper_;
  Mender mender_;
  FileLocator locator_;

  mutable Mutex mu_;
  // The manifests of the updates that this process has accepted, by name.
  std::map<std::string, SliceManifest> updates_ ABSL_GUARDED_BY(mu_);
  // For each fragment, these files are deleted once its newest version is
  // durable.
  std::map<uint32_t, std::vector<VersionPart>> dropping_ ABSL_GUARDED_BY(mu_);
  std::string trouble_ ABSL_GUARDED_BY(mu_);
};

}  // namespace diloco

#endif  // COORDINATOR_RUNTIME_LEADER_STORE_AGGREGATOR_H_
