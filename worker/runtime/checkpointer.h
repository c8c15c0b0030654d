// Saves and restores a worker's state.
//
// A checkpoint is current until the next update is submitted, which writes only
// a small record. A current checkpoint resumes bit for bit. An outdated one
// holds steps and a residual that may have been counted, so only its optimiser
// state is used; the record gives the data position, and the model is
// downloaded.
#ifndef WORKER_RUNTIME_CHECKPOINTER_H_
#define WORKER_RUNTIME_CHECKPOINTER_H_

#include <atomic>
#include <functional>
#include <memory>
#include <optional>
#include <string>

#include "worker/runtime/background_writer.h"
#include "worker/runtime/delivery.h"
#include "worker/runtime/inner_loop.h"
#include "worker/runtime/session.h"

namespace diloco {

class Checkpointer {
 public:
  Checkpointer(AgentSession& session, InnerSteps& steps, Outbox& outbox);

  // Looks in the scratch directory for a checkpoint and an update record of
  // this lineage.
  absl::Status Open(const std::string& lineage);
  bool found_any() const {
    return checkpoint_.has_value() || record_.has_value();
  }
  bool found_current() const {
    return checkpoint_.has_value() && !record_.has_value();
  }
  uint64_t found_cursor() const {
    if (record_.has_value()) return record_->data_cursor;
    return checkpoint_.has_value() ? checkpoint_->header.data_cursor : 0;
  }
  void ForgetFound();
  // Loads what was found into a new trainer.
  absl::Status Restore();

  // The two hooks of Outbox::Durability.
  std::function<absl::Status()> PrepareRecord(uint32_t fragment);
  absl::Status Save(uint64_t bytes_to_send = 0);
  // Saves a checkpoint and keeps it for the next Restore. MaySave must be true.
  absl::Status SaveForRestore();
  bool MaySave() const;
  // Starts a checkpoint if one is due or was asked for.
  absl::Status SaveIfDue();
  void Request() { asked_ = true; }
  // Waits for a checkpoint that is being written, and returns whether the
  // newest one includes all steps.
  bool IsSaved();

 private:
  struct SyncRecord {
    explicit SyncRecord(uint64_t steps) : inner_steps(steps) {}
    const uint64_t inner_steps;
    std::atomic<bool> durable = false;
  };

  bool HasAllSteps() const;
  CheckpointHeader MakeHeader() const;
  absl::Status Start(uint64_t bytes_to_send, bool from_copy);
  absl::Status Import(const Checkpoint& checkpoint, bool optimizer_only);
  void Resume(const CheckpointHeader& header);
  void StartWithoutModel();

  AgentSession& s_;
  InnerSteps& steps_;
  Outbox& outbox_;
  CheckpointStore store_;
  BackgroundWriter writer_;
  // What Open found, until Restore; a record only if newer than the checkpoint.
  std::optional<Checkpoint> checkpoint_;
  std::optional<CheckpointHeader> record_;
  bool outdated_ = false;  // An update was taken since the last checkpoint.
  std::shared_ptr<SyncRecord> sync_record_;  // Not null while `outdated_`.
  bool rewrites_records_ = false;  // Whether each part writes a record.
  bool asked_ = false;
  Instant last_checkpoint_;
  // How long the last checkpoint paused training. Periodic checkpoints are
  // spaced so that they cost at most 5% of the time.
  absl::Duration paused_;
};

}  // namespace diloco

#endif  // WORKER_RUNTIME_CHECKPOINTER_H_
