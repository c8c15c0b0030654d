// Holds the global model and the outer state, and computes each new version. It
// is the only part of a running coordinator that computes on the model's bytes.
#ifndef COORDINATOR_RUNTIME_AGGREGATOR_H_
#define COORDINATOR_RUNTIME_AGGREGATOR_H_

#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <string>

#include "absl/status/statusor.h"
#include "absl/types/span.h"
#include "common/model/fragments.h"
#include "common/tensor/layout.h"
#include "coordinator/core/machine.h"
#include "coordinator/store/spool.h"
#include "coordinator/store/version_store.h"

namespace diloco {

// One thread at a time, except where a method says otherwise. Every call can be
// repeated after an error.
class Aggregator {
 public:
  // Fills in the model from element `first` on.
  using Initialiser =
      std::function<absl::Status(int64_t first, absl::Span<float> values)>;

  virtual ~Aggregator() = default;

  // Writes the snapshots of version 0, and returns the run's first record with
  // only its fragments filled in.
  virtual absl::StatusOr<RunCreated> CreateRun(const Initialiser& initial) = 0;

  // Loads the newest intact snapshot, and replays the outer steps up to
  // `version`. Before it touches any file, it compares the results with what
  // was published, and returns DATA_LOSS if they differ. It rewrites damaged
  // files of those versions.
  virtual absl::Status Restore(uint32_t fragment, uint64_t version) = 0;

  // Computes the next version, whose files are durable when this returns.
  // RESOURCE_EXHAUSTED means that the disk is full, so try again later. Other
  // errors name the round and the file, and recur until that file is repaired.
  virtual absl::StatusOr<VersionPublished> Step(const FoldOrder& order) = 0;

  // Writes the snapshot of the fragment's newest version if one is due and Step
  // has left it for later. Call it before that fragment's next Step. After an
  // error, the next version gets a snapshot instead.
  virtual absl::StatusOr<std::optional<SnapshotWritten>> WriteDueSnapshot(
      uint32_t fragment) = 0;

  // Returns the number of damaged snapshots that Restore has had to skip.
  virtual uint64_t snapshots_skipped() const = 0;

  // Start, OnDurable and Stop serve an aggregator that works in the background,
  // and are thread-safe. Start is called once, with the recovered state.
  virtual void Start(const State&) {}
  virtual void OnDurable(const Fact&) {}
  virtual void Stop() {}
  // Returns what an operator should know, which is empty if all is well.
  virtual std::string trouble() const { return ""; }
};

struct AggregatorOptions {
  Layout layout;
  Codec down = Codec::kFp32;
  std::string optimizer = "nesterov";
  uint64_t snapshot_every = 8;
  // The fragment size from which a snapshot is written after its version is
  // published.
  uint64_t deferred_snapshot_bytes = UINT64_MAX;
  Cadence keep_every = {};  // The kept models, which get snapshots too.
  Fragmentation fragments = {};
  bool spread = false;  // See SnapshotTurns.
};

// Returns an Aggregator that keeps the model and the outer state in this
// process's memory. `versions` and `spools` must outlive it.
std::unique_ptr<Aggregator> MakeLocalAggregator(AggregatorOptions options,
                                                VersionStore& versions,
                                                SpoolStore& spools);

}  // namespace diloco

#endif  // COORDINATOR_RUNTIME_AGGREGATOR_H_
