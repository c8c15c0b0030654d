// What a worker does next: a pure function of what it holds and of what the
// coordinator shows it. No I/O, no time. The agent in worker/runtime is the
// only caller in the daemon; it performs the action, and reports what came of
// it to the RoundMachine (round_machine.h).
//
// Every inner step belongs to the open window of each fragment. A fragment is
// due when its window's steps are done: its update is taken. While that update
// is under way the steps go on, at most `overlap` of them before its result is
// merged; they are the beginning of the fragment's next window.
//
// Fragments are taken in the order of their due steps, which is the same for
// all workers, and as far apart: one whose window lies too late among the
// others, as rounds were missed, is handed in with the steps that it has.
// Otherwise two workers could wait for each other's updates of two fragments.
#ifndef WORKER_CORE_SESSION_MACHINE_H_
#define WORKER_CORE_SESSION_MACHINE_H_

#include <cstdint>
#include <optional>
#include <string>
#include <vector>

#include "absl/time/time.h"
#include "common/config/run_settings.h"
#include "common/data/stretch.h"
#include "common/protocol/run_view.h"

namespace diloco {

// The stretch of inner steps between two takes of a fragment. Survives in the
// checkpoint.
struct Window {
  uint64_t round = 0;         // 0: none begun.
  uint64_t base_version = 0;  // Of the round; what is held may be older.
  uint32_t steps_done = 0;    // Under the lease of `round`; at most `steps`.
  uint64_t tokens = 0;        // Since the last take, carried ones included.
  uint32_t steps = 0;         // Likewise.
  double loss_sum = 0;        // Of `losses` steps, for the mean.
  uint64_t losses = 0;
  double lr_sum = 0;  // Learning rates of those steps.
  bool last = false;  // The run ends with it.
  // The run's progress at the window's start, and what a step adds.
  double progress = 0;
  double progress_step = 0;
  double grad_norm_sum = 0;  // It covers the same steps as `lr_sum`.
  // The most steps that may overlap this window's sync. The lease sets the
  // number, and a last call, a failed write or a late update only lowers it.
  uint32_t overlap = 0;
  // These two are as in the lease, which a view no longer shows at the merge.
  uint32_t merge_lead = 0;
  bool eager = false;

  friend bool operator==(const Window&, const Window&) = default;
};

// After so many overtaken downloads, a worker trains on the version that it
// has.
inline constexpr uint32_t kCatchUpAttempts = 3;

// A fragment's place in its round. README.md has the table of transitions.
enum class SyncState {
  kTraining,  // Steps go into `window`. In all other states, into `ahead`.
  kDue,       // The window is over, and the part awaits its turn to be taken.
  kTaken,     // The update is taken, and may have reached the coordinator.
  kLate,      // The update arrived after its round had closed.
  kAccepted,  // The update counts in its round.
  kRefused,   // The update will never count.
};

// The background job of a fragment. An upload includes the encoding.
enum class FragmentJob { kNone, kUpload, kDownload };

struct HeldFragment {
  SyncState state = SyncState::kTraining;
  std::optional<uint64_t>
      version;    // Of the anchor; none before the first pull.
  Window window;  // Being trained, or ended and not merged yet.
  // Steps since the end of `window`: they become the next one when the result
  // of this one is merged. Each step is in exactly one of the two windows, and
  // `ahead` is empty until `window` has ended.
  Window ahead;
  // What was trained on since the last accepted update, the newest of it.
  std::vector<Stretch> stretches;
  FragmentJob job = FragmentJob::kNone;
  // Downloads in a row that a newer version overtook, in this process.
  uint32_t outrun = 0;
  // The merge overwrites at most so many steps of `ahead`. If there are more,
  // it keeps them all. This is absent unless the trainer has kept the values of
  // the take.
  std::optional<uint32_t> overwritable = std::nullopt;

  bool busy() const { return job != FragmentJob::kNone; }
  // Returns whether the coordinator has accepted or refused the update.
  bool delivered() const {
    return state == SyncState::kAccepted || state == SyncState::kRefused;
  }
};

struct LocalState {
  std::vector<HeldFragment> fragments;
  // Where the newest step stands on the schedule; absent before the first.
  std::optional<double> progress;
  std::vector<uint32_t> evaluated;  // Slices of what is held, in this process.
  bool probe_due = false;           // It started cold, in this process.
};

// Whether this worker is to leave, and with what.
enum class Leaving {
  kNo,
  kAfterWindow,  // Once it has finished and handed in what it is at.
  kWithSteps,    // It hands in the steps that are done.
};

// What the machine reads of a RunView.
struct ViewInput {
  RunPhase phase = RunPhase::kWaiting;
  Leaving leaving = Leaving::kNo;
  bool has_data = true;     // For another step.
  bool may_overlap = true;  // A replay ends an overlap where its record does.
  struct Fragment {
    uint64_t version = 0;
    bool damaged = false;  // That version is held, with another digest.
    std::optional<LeaseView> lease;
  };
  std::vector<Fragment> fragments;
  struct Eval {
    uint64_t version = 0;  // Of theta.
    uint32_t slice = 0;
    std::vector<uint64_t> versions;  // By fragment; empty: there is one.
  };
  std::vector<Eval> evals;
};

// How the run synchronises.
struct SyncRules {
  LatePolicy late = LatePolicy::kCarry;
  uint32_t overlap = 0;  // Steps between take and merge.
  bool slip = false;     // Merged at the first step boundary after arrival.
  bool whole_rounds = false;  // The fragments are the parts of one round.
  double mix = 0;  // The fraction of the local values that a merge keeps.
};

struct Action {
  enum class Kind {
    kPull,      // Nothing usable held: download the newest version.
    kCatchUp,   // Apply what leads to `version`.
    kProbe,     // Prove itself on the version held.
    kEvaluate,  // Slice `slice` of the version held.
    kBegin,     // Start the window of the lease, from the anchor or carrying.
    kStep,      // One inner step.
    kDefer,     // End the window, and leave the take for the part's turn.
    kSubmit,    // Take, encode, spool, upload.
    kWait,      // For another view.
    kLeave,     // There is nothing left to hand in.
    kFinish,    // The run is over.
  };
  Kind kind = Kind::kWait;
  uint32_t fragment = 0;  // kPull, kCatchUp, kBegin, kDefer, kSubmit.
  uint64_t version = 0;
  // kCatchUp, kBegin: unsent steps stay in the local values and in the window;
  // otherwise the local values are put back on the anchor, or mixed with it.
  bool carry = false;
  uint32_t slice = 0;
  bool wants_data = false;  // kWait: for what the next step is to train on.
  std::string reason = "";  // In words, for the log when it changes.
};

Action NextAction(const LocalState& local, const ViewInput& view,
                  const SyncRules& rules);

// Returns whether the worker has steps that no lease covers yet, because they
// overlapped a sync or missed a pipelined round. To submit them, a worker that
// leaves still needs the round's result.
bool NeedsAnotherLease(const LocalState& local, const ViewInput& view,
                       const SyncRules& rules);
// Returns the most steps that any fragment has yet to submit.
uint32_t UnsubmittedSteps(const LocalState& local, const SyncRules& rules);

// Its update, of an older base, is in a round that has no result yet: `version`
// is what that round began with. It may still look undelivered in a view, and a
// window begun anew would be another one under the same key.
bool AwaitsResult(const HeldFragment& fragment, uint64_t version);

// The update of the fragment's window was taken, or awaits its turn; what is
// trained goes into `ahead`.
bool IsTaken(const HeldFragment& fragment);

// Whether `steps` more inner steps, and handing their update in, are predicted
// to be done within `left`. What was not measured yet is not predicted.
bool WindowFits(uint32_t steps, double step_seconds, double hand_in_seconds,
                absl::Duration left);

// Steps until the fragment's window under this lease is over.
uint32_t StepsToGo(const HeldFragment& fragment, const LeaseView& lease);

// Inner steps that its leases may still take, for which it needs data: those of
// the longest window, but none that waits for the result of another. Merges
// that slip leave open how many come before the next lease: as many again.
uint32_t StepsAhead(const LocalState& local, const ViewInput& view,
                    const SyncRules& rules);

// The number of the copy of theta that is held: the sum of the fragments'
// versions.
uint64_t ThetaVersion(const LocalState& local);
// The run's progress at the end of the next step: that of the fragment which is
// furthest.
double ProgressOfNextStep(const LocalState& local);

}  // namespace diloco

#endif  // WORKER_CORE_SESSION_MACHINE_H_
