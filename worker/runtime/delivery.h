// Sends a worker's updates. The outbox takes the pseudo-gradient from the
// trainer, encodes it, spools it to a file and uploads it. If the run overlaps
// communication with training, everything after the take runs in the
// background.
#ifndef WORKER_RUNTIME_DELIVERY_H_
#define WORKER_RUNTIME_DELIVERY_H_

#include <functional>
#include <map>
#include <memory>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "worker/runtime/job.h"
#include "worker/runtime/session.h"
#include "worker/update/checkpoint.h"

namespace diloco {

class Outbox {
 public:
  // A restarted worker must know of every update that was sent, so these hooks
  // record an update before its first byte goes out.
  struct Durability {
    // Called at the take. The function that it returns runs on any thread, once
    // the update is encoded.
    std::function<std::function<absl::Status()>(uint32_t fragment)> record;
    // Replaces `record` under checkpoint.with_update; gets the update's size.
    std::function<absl::Status(uint64_t bytes)> checkpoint;
  };
  Outbox(AgentSession& session, Durability durability)
      : s_(session), durability_(std::move(durability)) {}

  // Drops all updates and residuals.
  void Reset();

  // Starts to submit the update for `lease`. It resends the spooled file if
  // that is still valid. `data_end` is the data position, in tokens.
  absl::Status Submit(const LeaseView& lease, uint64_t data_end);
  // Collects the results of the fragment's finished jobs, and starts the upload
  // if it can follow.
  absl::Status CollectHandIn(uint32_t fragment);
  // Asks the coordinator whether a closed round included this worker's update,
  // if the answer to the upload was lost.
  absl::Status Settle(uint32_t fragment);
  // Applies the withdrawals and refusals that come after an update's receipt.
  void FollowVerdicts(const RunView& view);
  // Forgets the fragment's pending update, and adjusts the residual to match.
  void ForgetSpooled(uint32_t fragment);
  // Moves a sparse codec's residual back into the local values. A value may
  // wait in the residual for many rounds. If training did not see it, every
  // round would make the same move again, and their sum would overshoot.
  absl::Status ReturnResidual(uint32_t fragment);
  // Writes one checkpoint for all pipelined updates that wait for one, and then
  // starts their uploads.
  absl::Status SendCheckpointed();
  void FinishSpooling();
  void EndJobs(uint32_t fragment);

  bool spooling() const;
  bool busy(uint32_t fragment) const {
    return copies_[fragment].spooling != nullptr ||
           copies_[fragment].awaits_checkpoint ||
           copies_[fragment].sending != nullptr;
  }
  // Returns how long the last update took from the take to the coordinator's
  // answer, or 0 before the first.
  double hand_in_seconds() const { return hand_in_seconds_; }

  // The fragment's update on disk, which a checkpoint saves and restores.
  std::optional<SpooledUpdate>& spooled(uint32_t fragment) {
    return copies_[fragment].spooled;
  }

 private:
  struct Sent {
    absl::StatusOr<UploadOutcome> outcome;
    absl::Duration taken;
    Instant ended = {};
  };
  struct Copy {
    std::optional<SpooledUpdate> spooled;
    // The jobs in progress; null without one.
    std::shared_ptr<Job<absl::StatusOr<SpooledUpdate>>> spooling;
    std::unique_ptr<Job<Sent>> sending;
    bool awaits_checkpoint = false;
    Instant hand_in_begin;
  };

  Rounding RoundingOf(uint32_t fragment, uint64_t round) const;
  void SettleResidual(uint32_t fragment, ResidualFate fate);
  // Keeps the times from which the sync's length follows.
  void TimeTake(const LeaseView& lease, Instant now);
  absl::Status StartSpooling(const LeaseView& lease, uint64_t data_end);
  // Returns whether an update for `lease` was spooled before and is still
  // intact.
  bool MaySendAgain(const LeaseView& lease);
  // Starts the upload job, which first waits for an update that is still being
  // spooled.
  void StartSending(uint32_t fragment);
  // Sends a spooled update, and gives up once a version after `guard_version`
  // is published. Any thread may call it.
  Sent Upload(uint32_t fragment, const SpooledUpdate& spooled,
              uint64_t guard_version) const;
  absl::Status TakeOverOutcome(uint32_t fragment, const Sent& sent);

  AgentSession& s_;
  const Durability durability_;
  std::vector<Copy> copies_;  // One for each fragment.
  double hand_in_seconds_ = 0;
  std::map<uint32_t, double> encode_seconds_;
  std::pair<uint64_t, std::string> logged_refusal_;  // Round and reason.
};

}  // namespace diloco

#endif  // WORKER_RUNTIME_DELIVERY_H_
