// Owns the state of a worker's rounds. The runtime reads that state as const,
// and changes it only by reporting the events below. An event depends on
// nothing but its arguments and the state, and returns what the runtime must do
// with the weights or the residual. If that work can fail, the runtime applies
// the event to a copy of the machine, and keeps the copy once the work is done.
//
// The "anchor" is the worker's copy of the global model, and the weights are
// the anchor plus the steps of `window` and `ahead` (session_machine.h). An
// event that breaks its precondition stops the process.
#ifndef WORKER_CORE_ROUND_MACHINE_H_
#define WORKER_CORE_ROUND_MACHINE_H_

#include <utility>

#include "absl/types/span.h"
#include "worker/core/session_machine.h"

namespace diloco {

// What becomes of the residual, the error that encoding an update has left.
enum class ResidualFate { kUnchanged, kCommit, kRollBack, kClear };

struct MergeEffect {
  enum class Mode {
    kCarry,     // Add the version's change to the weights. All steps stay.
    kMix,       // Replace the weights by the new anchor.
    kMixTaken,  // Replace the weights of the take. The steps since stay on top.
  } mode = Mode::kMix;
  float mix = 0;  // The fraction of the replaced weights that stays.
  double discarded_steps = 0;
};

// One download may hold several versions, which are merged in turn.
struct CatchUpPlan {
  uint64_t newest = 0;  // The last of those versions.
  bool carry = false;
  float mix = 0;
};
// `carry` is that of the kCatchUp action.
CatchUpPlan PlanCatchUp(const HeldFragment& held, uint64_t newest, bool carry,
                        const SyncRules& rules);

class RoundMachine {
 public:
  RoundMachine() = default;
  explicit RoundMachine(LocalState state) : state_(std::move(state)) {}
  const LocalState& state() const { return state_; }

  // The worker starts the window of a lease. Earlier steps stay if `carry` is
  // set, unless they were accepted or refused. Returns the number of steps
  // discarded instead: if there are any, the weights must return to the anchor.
  // Requires: the fragment's window is not that of this lease.
  uint32_t Begun(const LeaseView& lease, bool carry, const SyncRules& rules);

  // An inner step is about to train on the data from token `position` on.
  void StepBegun(absl::Span<const LeaseView> leases, uint64_t position);
  struct Step {
    uint64_t tokens = 0;
    double lr = 0;
    std::optional<double> loss = std::nullopt;
    double grad_norm = 0;
    double progress = 0;  // The step's place on the schedule.
  };
  // The step is done, and counts in every fragment. Requires nothing.
  void Stepped(const Step& step);

  // The window is over, but the worker takes this part later in the overlap.
  // The steps until then count in `ahead`, although the part will have their
  // progress.
  // Requires: kTraining, and the window is that of this lease.
  void Deferred(const LeaseView& lease);
  // The worker takes the pseudo-gradient of `window` and uploads it. Returns
  // whether the trainer must keep a copy of the weights for the merge. An
  // update that is already taken is only sent again, and needs no new copy.
  // Requires: the window is that of this lease, and is not delivered.
  bool Taken(const LeaseView& lease, const SyncRules& rules);
  // The update's file could not be written or read back, or a rejoin abandoned
  // its write. The steps of `ahead` join `window`, and the next take has all.
  // Requires: kTaken or kLate.
  void WriteFailed(uint32_t fragment);

  // The coordinator has accepted the update, which covers the data `sent`.
  // Requires: kTaken or kLate.
  ResidualFate Accepted(uint32_t fragment, absl::Span<const Stretch> sent);
  // The coordinator has refused the update, or another part of it. An overlap
  // runs to its first merge. Merged or Begun then discards the update's steps.
  // Requires: any state but kTraining.
  ResidualFate Refused(uint32_t fragment);
  // The round closed without the update. A leased overlap ends. Merged or Begun
  // carries the steps into the next update, unless `sync.late` is `reject`.
  // Requires: kTaken or kLate.
  ResidualFate Late(uint32_t fragment);
  // An accepted part does not count after all, because the other parts did not
  // follow. Its steps are unsent again, and a leased overlap ends.
  // Requires: kAccepted or kRefused.
  ResidualFate Withdrawn(uint32_t fragment, absl::Span<const Stretch> sent);

  // The anchor advances to `version`. The window ends, unless its update has an
  // answer and the round's result comes later in the plan.
  // - An accepted update's steps are in the new anchor. The steps of `ahead`
  //   stay on top, and begin the next window.
  // - A refused update's steps are discarded, and so are those of `ahead`,
  //   which were trained on top of them.
  // - Unsent steps are all carried into the next window if `plan.carry` is set,
  //   and all discarded otherwise.
  // Unless the update was accepted, the other parts' overlap ends too.
  // The last round discards `ahead`. A fixed `sync.overlap`, `sync.mix` and
  // `merge: slip` have other rules (docs/algorithm.md).
  // The caller passes the versions of one plan in ascending order.
  MergeEffect Merged(uint32_t fragment, uint64_t version, CatchUpPlan& plan,
                     const SyncRules& rules);
  // A catch-up from version `before` has ended at token `position` of the data.
  // By then the coordinator had published version `newest`.
  void CaughtUp(uint32_t fragment, uint64_t before, uint64_t newest,
                uint64_t position);

  struct SavedUpdate {
    uint64_t round = 0;          // The round of the update on disk; 0: none.
    bool keeps_weights = false;  // Whether the merge has the take's weights.
  };
  // The worker resumes from a checkpoint, whose weights the trainer has loaded.
  // A checkpoint stores no job, and does not tell kLate from kTaken or kRefused
  // from kAccepted, so only the coordinator can report those again.
  // Requires: one element of `updates` for each fragment.
  void Restored(LocalState saved, absl::Span<const SavedUpdate> updates);
  // The worker forgets all fragments, or one, and must download them again.
  void Reset(size_t fragments);
  void Damaged(uint32_t fragment) { state_.fragments[fragment] = {}; }

  // The remaining methods record work beside the round, and move no step.
  void SetJob(uint32_t fragment, FragmentJob job) {
    state_.fragments[fragment].job = job;
  }
  void SetProbeDue(bool due) { state_.probe_due = due; }
  void Evaluated(uint32_t slice) { state_.evaluated.push_back(slice); }

 private:
  LocalState state_;
};

}  // namespace diloco

#endif  // WORKER_CORE_ROUND_MACHINE_H_
