// Handles the workers' control calls: joining, heartbeats, watching the run and
// leaving. coordinator.h has their contracts.
#ifndef COORDINATOR_RUNTIME_SESSIONS_H_
#define COORDINATOR_RUNTIME_SESSIONS_H_

#include <functional>
#include <map>
#include <optional>
#include <string>
#include <vector>

#include "coordinator/runtime/fence.h"
#include "coordinator/runtime/run_context.h"
#include "coordinator/runtime/sequencer.h"
#include "coordinator/runtime/view_changes.h"

namespace diloco {

// The calls may come from any thread, but only the sequencer's thread touches
// the fields.
class Sessions {
 public:
  // `write_trouble` returns why the run is waiting for the disk, or "" if it is
  // not.
  Sessions(RunContext& run, Sequencer& sequencer, Fence& fence,
           std::function<std::string()> write_trouble);

  void Join(JoinEvent event, Fencing last_seen,
            std::optional<Digest> settings_digest, const Done<JoinReply>& done);
  void Watch(const std::string& session, const Fencing& fencing,
             uint64_t known_revision, absl::Duration max_wait,
             const Done<RunView>& done);
  void Beat(const std::string& session, const Fencing& fencing,
            ProgressReport progress, const Done<uint64_t>& done);
  void Resolve(const std::string& session, const Fencing& fencing,
               uint32_t fragment, std::optional<uint64_t> have,
               const Done<ResolveOutcome>& done);
  // Submits the event that `make` builds for the session's worker.
  void SubmitFor(const std::string& session, const Fencing& fencing,
                 std::function<Event(const std::string& worker)> make,
                 const std::function<void(absl::Status)>& done);
  // Returns the name of the session's worker. It blocks until the sequencer
  // answers.
  absl::StatusOr<std::string> AskCaller(const std::string& session,
                                        const Fencing& fencing);

  // Only the sequencer's thread may call the next group of methods.
  void OnDurable(const Fact& fact);
  void AnswerWatchers();
  const std::map<std::string, ProgressReport>& progress() const {
    return progress_;
  }

  // Fails all pending Watch calls. Call it after the sequencer has stopped.
  void CancelWatchers();

 private:
  struct Watcher {
    std::string worker;
    std::string session;
    uint64_t known_revision = 0;
    Instant answer_at;
    Done<RunView> done;
  };

  // Runs work(worker) on the sequencer's thread. If the caller is refused, it
  // passes the error to `done` instead.
  void Serve(const std::string& session, const Fencing& fencing,
             const std::function<void(absl::Status)>& done,
             std::function<void(const std::string&)> work);
  absl::StatusOr<std::string> Caller(const std::string& session,
                                     const Fencing& fencing);
  // Caches WorkerOfSession, which searches through all workers.
  absl::StatusOr<std::string> WorkerOf(const std::string& session);
  void Admit(const JoinEvent& event, const Done<JoinReply>& done);
  RunView MakeView(const std::string& worker);
  void TakeBeat(const std::string& worker, const ProgressReport& progress,
                const Done<uint64_t>& done);
  // Compares the versions that a worker holds with what was published.
  absl::Status CheckHeld(const BeatEvent& beat);
  void TakeProbe(const std::string& worker, ProbeEvent probe,
                 const Done<uint64_t>& done);

  RunContext& run_;
  Sequencer& sequencer_;
  Fence& fence_;
  const std::function<std::string()> write_trouble_;
  std::map<std::string, ProgressReport> progress_;
  // The last wrong digest of each worker, kept so that it is logged only once.
  std::map<std::string, std::string> digest_alarms_;
  std::vector<Watcher> watchers_;
  // The revision at which the watchers were last checked, and the earliest time
  // at which one of their waits ends.
  uint64_t answered_revision_ = 0;
  Instant next_answer_at_;
  std::map<std::string, std::string> callers_;  // Maps sessions to workers.
  ViewChanges view_changes_;
};

}  // namespace diloco

#endif  // COORDINATOR_RUNTIME_SESSIONS_H_
