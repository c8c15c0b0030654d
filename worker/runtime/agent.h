// The worker without its network and without torch: joins, pulls theta, trains
// windows, delivers updates, applies new versions, evaluates, checkpoints.
// Drives the pure session machine; the trainer stays on the calling thread.
//
//   Agent agent(options);
//   absl::Status end = agent.Run();   // until the run ends or a stop is asked
#ifndef WORKER_RUNTIME_AGENT_H_
#define WORKER_RUNTIME_AGENT_H_

#include <optional>
#include <string>

#include "worker/core/idle_timer.h"
#include "worker/runtime/checkpointer.h"
#include "worker/runtime/delivery.h"
#include "worker/runtime/evaluation.h"
#include "worker/runtime/inner_loop.h"
#include "worker/runtime/join.h"
#include "worker/runtime/session.h"
#include "worker/runtime/site_evaluation.h"
#include "worker/runtime/versions.h"

namespace diloco {

// Files that the worker's own file names: whatever makes them unusable is to be
// mended there, and not what FAILED_PRECONDITION of a coordinator means.
absl::Status AsConfigured(const absl::Status& status);

class Agent {
 public:
  explicit Agent(AgentOptions options);
  ~Agent();

  // OK: the run ended, the worker was drained or a stop was asked. UNAVAILABLE:
  // nobody answered in time. FAILED_PRECONDITION, PERMISSION_DENIED,
  // ALREADY_EXISTS: refused, the text says why. INVALID_ARGUMENT: bad data or
  // settings. RESOURCE_EXHAUSTED: no room in the run, or on the disk. Call
  // once.
  absl::Status Run();
  // Whether it was stopped or drained.
  bool left_early() const { return leaving_; }
  // Returns whether it left an unfinished run because of `idle_timeout`.
  bool left_idle() const { return left_idle_; }

 private:
  // Joins and starts the link: beats flow while the rest is prepared.
  absl::Status JoinRun(bool fresh);
  absl::Status PrepareTraining();
  // Starts afresh after a join has led from lineage `before` to another.
  absl::Status ChangeLineage(const std::string& before);
  // A new trainer, with what the scratch directory has for it.
  absl::Status StartTrainer();
  // Moves the training state to a new trainer through a checkpoint, at the
  // first moment without transfers after the run's precision has changed.
  absl::Status FollowPrecision();
  // Nothing of another lineage may go into this one.
  void DropHeld();
  // As before the first pull.
  void HoldNothing();

  absl::Status Loop();
  // Takes over what jobs have done, and starts what can follow.
  absl::Status CollectJobs(const RunView& view, Leaving leaving);
  void CountSyncWork(Instant begin);
  void EndJobs();
  ViewInput ToInput(const RunView& view, Leaving leaving) const;
  void NoteJobs();
  // Asks the session machine for the next action. Without `may_act` it is
  // kWait.
  Action ChooseAction(RunView& view, Leaving leaving, bool may_act);
  void LogReason(const Action& action);
  // Returns `status` if another try cannot mend it, and waits otherwise.
  absl::Status AwaitRetry(const absl::Status& status, const RunView& view);

  // agent_actions.cc has these. `begin` is the time at which the action began.
  absl::Status Perform(const Action& action, const RunView& view);
  absl::Status Begin(const LeaseView& lease, bool carry);
  absl::Status Submit(const LeaseView& lease, Instant begin);
  void Wait(bool wants_data, const RunView& view, Instant begin);
  absl::Status Merge(const Action& action, Instant begin);
  absl::Status Pull(const Action& action, const RunView& view);
  absl::Status Probe(const RunView& view);
  absl::Status CatchUp(uint32_t fragment, uint64_t version, bool carry);
  // This copy of a fragment is not what everybody else holds: forgets it, and
  // says so here and at the coordinator.
  void Alarm(uint32_t fragment, uint64_t version, const std::string& why);

  // Starts a drain once `idle_timeout` has passed.
  void LeaveIfIdle(const Action& next, const RunView& view);
  // Whether this worker is to leave, and with what; absent: it ends now, as
  // there is no time left or nobody to hand anything in to.
  std::optional<Leaving> LookWhetherToLeave(const std::optional<RunView>& view);
  const char* WhyLeaving() const;
  // What is handed in, what stays on disk, and what becomes of that.
  void TellWhatIsKept();
  // The end of every run that had joined. Returns the worker's outcome.
  absl::Status Finish(const absl::Status& status);

  AgentSession s_;
  RunMembership membership_{s_};
  InnerSteps steps_{s_};
  Outbox outbox_;
  Inbox inbox_{s_};
  SliceEvaluator evaluator_{s_};
  SiteEvaluator site_evaluator_{s_};
  Checkpointer checkpoints_{s_, steps_, outbox_};
  IdleTimer idle_{s_.options.idle_timeout};

  Precision precision_ = Precision::kFp32;  // Of the trainer.
  bool leaving_ = false;
  bool left_idle_ = false;
  bool cuts_windows_short_ = false;
  // How long training stood still since the last merge.
  absl::Duration stalled_;
  std::string last_reason_;
  uint64_t asked_in_view_ = 0;  // The revision at the last request for data.
};

}  // namespace diloco

#endif  // WORKER_RUNTIME_AGENT_H_
