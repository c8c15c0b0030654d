// Who leads a run in a store. A process follows the journal until the leader
// has stopped or fallen silent, and then claims the run by writing the next
// object. Heartbeats only decide when to try; safety rests on the journal
// alone.
#ifndef COORDINATOR_REMOTE_LEADERSHIP_H_
#define COORDINATOR_REMOTE_LEADERSHIP_H_

#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "absl/functional/function_ref.h"
#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "absl/time/time.h"
#include "common/base/clock.h"
#include "common/base/mutex.h"
#include "common/base/stop_signal.h"
#include "common/base/threads.h"
#include "coordinator/remote/mirror.h"

namespace diloco {

// Thread-safe once it leads.
class Leadership {
 public:
  struct Candidacy {
    // If false, the process waits until the run exists.
    bool may_create = true;
    // Called after each look that ends without a claim. `active` is set if it
    // has just seen the leader at work. An error ends the wait.
    std::function<absl::Status(bool active)> while_waiting;
    // Told once, on any thread, that another process has taken over.
    std::function<void(const absl::Status&)> on_deposed = nullptr;
    // The process claims nothing while this returns false.
    std::function<bool()> could_serve = [] { return true; };
    // Called just before a claim, which cannot be undone. An error prevents the
    // claim, and DATA_LOSS also ends the wait with `may_create`.
    std::function<absl::Status()> check_run = absl::OkStatus;
  };

  explicit Leadership(Mirror& mirror)
      : mirror_(mirror), stop_(mirror.options().threads) {}
  // Lets the next leader start at once.
  ~Leadership();

  // Returns when this process leads and the mirror is complete. It outlasts an
  // outage of the store, and any failure once it has followed the run.
  absl::Status Acquire(const Candidacy& candidacy);
  // Ends the wait in Acquire, and the heartbeats.
  void Stop() { stop_.Stop(); }
  // Tells the leader that this process stands by, if it can follow the run, or
  // else why it is not `ready`.
  // While the write fails, the leader's silence does not count, since it may be
  // unable to write for the same reason.
  void AnnounceStandby(const absl::Status& ready = absl::OkStatus());
  // Records why this leader's own machine holds up the run, or "" if it does
  // not. If that lasts for store.takeover_after, the leader yields to a ready
  // standby.
  void NoteOwnTrouble(const std::string& trouble);

  // Wraps the local journal so that each commit goes to the store first. Its
  // Commit returns DEADLINE_EXCEEDED while the store fails, and may be
  // repeated.
  std::unique_ptr<Journal> Replicate(std::unique_ptr<Journal> local);
  // Repeats `attempt` through an outage of the store. CANCELLED after a stop.
  absl::Status Patiently(absl::FunctionRef<absl::Status()> attempt);
  // Copies these files and directories of the state directory to the store.
  // A secret key is never copied, and counts as deleted.
  absl::Status SaveFiles(const std::vector<std::string>& names);

  // Returns whether this leader has been unable to find out whether it still
  // leads for so long that another one may have taken over.
  bool IsCutOff() const;

  // Ends the leadership because another process has it, and returns `why`.
  absl::Status Depose(absl::Status why);

  Mirror& mirror() const { return mirror_; }
  Bucket& bucket() const { return *mirror_.options().bucket; }
  // The number of the object that made this process the leader.
  uint64_t claim() const { return claim_; }

  struct Report {
    bool leads = false;
    absl::Duration leader_silence;  // While it waits.
    enum { kNone, kPresent, kSilent, kUnready } standby = kNone;
    std::string standby_problem;  // The standby's own reason for kUnready.
    std::string trouble;          // Why the store fails, if it does.
    std::string damage;           // What it has lost for good, if anything.
    uint64_t errors = 0;
  };
  Report report() const;
  // Counts a failed request for the report, and returns its status. Unlike
  // Patiently, whose attempts include checks, it blames the store for
  // FAILED_PRECONDITION.
  absl::Status Noted(absl::Status status);
  // Sets the report's damage, or clears it with OK.
  void NoteDamage(const absl::Status& status);
  // Counts failed requests that hold up no commit.
  void CountErrors(uint64_t errors) {
    MutexLock lock(&mu_);
    report_.errors += errors;
  }

 private:
  class ReplicatedJournal;
  // When an object last changed, by this process's clock.
  struct Pulse {
    std::optional<std::string> seen;
    Instant changed_at;
    bool just_changed = true;
  };

  // Returns whether the leader has just been seen at work.
  absl::StatusOr<bool> Follow(Pulse& leader);
  bool MayClaim(const Candidacy& candidacy, const Pulse& leader);
  absl::Status Claim(const Candidacy& candidacy);
  // Records a failure, or the end of one with OK.
  void NoteTrouble(const absl::Status& status);
  void NoteCommit(bool pending);
  // Returns whether a standby should go on counting on this leader.
  bool CanWork() const;
  // Returns the trouble for which a ready standby should take over now, or "".
  std::string WhyYield() const;
  void Queue(v1::JournalGroup group);
  absl::Status Flush();
  void KeepBeating();
  void WatchStandby(Pulse& standby);
  Instant Now() const { return mirror_.options().clock->Now(); }
  absl::Duration BeatEvery() const {
    return mirror_.options().location.takeover_after / 6;
  }

  Mirror& mirror_;
  StopSignal stop_;
  std::function<void(const absl::Status&)> on_deposed_;
  uint64_t claim_ = 0;
  std::optional<Instant> announced_at_;
  absl::Status announced_;  // The readiness that was last written.
  absl::Status announcement_;
  bool follows_ = false;  // Whether the last poll of the run succeeded.
  std::unique_ptr<Threads::Thread> heartbeat_;
  mutable Mutex mu_;
  Report report_ ABSL_GUARDED_BY(mu_);
  absl::Status deposed_ ABSL_GUARDED_BY(mu_);
  // The start of the pending commit, and the last time at which this process
  // was known to lead.
  std::optional<Instant> committing_since_ ABSL_GUARDED_BY(mu_);
  std::optional<Instant> unsure_since_ ABSL_GUARDED_BY(mu_);
  std::string own_trouble_ ABSL_GUARDED_BY(mu_);
  Instant own_trouble_since_ ABSL_GUARDED_BY(mu_);
};

// Returns whether a path below a state directory is that of a key in the clear.
inline bool IsSecretKey(const std::string& path) {
  return path.starts_with("security/") && path.ends_with(".key");
}

// Whether a failure is the store's and may pass, as after a change of keys.
bool IsStoreOutage(const absl::Status& status);

}  // namespace diloco

#endif  // COORDINATOR_REMOTE_LEADERSHIP_H_
