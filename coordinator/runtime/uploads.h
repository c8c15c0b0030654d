// Receives the workers' updates. It asks the state machine whether each is
// wanted, stores and validates its bytes, and journals the result.
// coordinator.h has the contracts of the calls.
#ifndef COORDINATOR_RUNTIME_UPLOADS_H_
#define COORDINATOR_RUNTIME_UPLOADS_H_

#include <memory>
#include <optional>
#include <string>

#include "coordinator/runtime/run_context.h"
#include "coordinator/runtime/sequencer.h"
#include "coordinator/runtime/upload_table.h"

namespace diloco {

// Uploads is thread-safe. Begin and Finish wait for the disk and for the
// sequencer.
class Uploads {
 public:
  Uploads(RunContext& run, Sequencer& sequencer)
      : run_(run),
        sequencer_(sequencer),
        table_(&run.spools, run.options.clock, run.options.max_parallel_uploads,
               !run.options.policy.stagger) {}

  absl::StatusOr<BeginOutcome> Begin(const UploadKey& key,
                                     const UpdateValue& value);
  absl::StatusOr<std::shared_ptr<Coordinator::Upload>> Open(
      const UploadKey& key);
  absl::StatusOr<FinishOutcome> Finish(const UploadKey& key,
                                       const Digest& digest);

  void OnDurable(const Fact& fact);

  // SliceUploads shares the methods from here to Reject. It must hold the key's
  // turn, which gives exclusive access to that upload. TryTurn returns null if
  // another call holds it.
  std::unique_ptr<UploadTable::Turn> TryTurn(const UploadKey& key) {
    return table_.TryTurn(key);
  }
  // Asks the state machine whether the update is wanted. Sets `sketch` to
  // whether validation must also compute a sketch of it.
  absl::StatusOr<UploadVerdict> Judge(const UploadKey& key,
                                      const UpdateValue& value, bool* sketch);
  void NoteSlot(const UploadKey& key, bool admitted);
  absl::StatusOr<FinishOutcome> Accept(const UploadKey& key,
                                       const UpdateValue& value,
                                       const UploadSpool::Verified& verified,
                                       absl::Duration took);
  absl::StatusOr<FinishOutcome> Reject(const UploadKey& key,
                                       const Digest& digest,
                                       const std::string& reason);
  // Returns why updates cannot be written now, or "" if they can.
  std::string trouble() const { return table_.trouble(); }
  // Returns when an upload last met that trouble.
  Instant failed_at() const { return table_.failed_at(); }

 private:
  // Returns the journalled outcome of an upload that is no longer open.
  absl::StatusOr<FinishOutcome> Decided(const UploadKey& key,
                                        const Digest& digest);
  absl::StatusOr<FinishOutcome> Refuse(const UploadTable::Turn& turn,
                                       const Digest& digest,
                                       const std::string& reason);

  RunContext& run_;
  Sequencer& sequencer_;
  UploadTable table_;
};

}  // namespace diloco

#endif  // COORDINATOR_RUNTIME_UPLOADS_H_
