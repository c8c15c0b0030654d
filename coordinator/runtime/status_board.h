// Serves the run's status and its recent events to operators.
#ifndef COORDINATOR_RUNTIME_STATUS_BOARD_H_
#define COORDINATOR_RUNTIME_STATUS_BOARD_H_

#include <atomic>
#include <functional>
#include <memory>
#include <optional>
#include <set>
#include <string>
#include <utility>
#include <vector>

#include "common/base/mutex.h"
#include "coordinator/runtime/data_findings.h"
#include "coordinator/runtime/event_log.h"
#include "coordinator/runtime/lag_watch.h"
#include "coordinator/runtime/sessions.h"
#include "coordinator/runtime/space_guard.h"
#include "coordinator/runtime/stuck_findings.h"
#include "coordinator/runtime/text_findings.h"
#include "coordinator/runtime/waiting_watch.h"

namespace diloco {

// Returns the event for a stored record, which led to `state`. Its status has
// only what follows from the journal.
EventReport ReplayedEvent(const CoordinatorOptions& options,
                          const Settings& settings, const State& state,
                          const Fact& fact);

class StatusBoard {
 public:
  struct Sources {
    RunContext& run;
    Sequencer& sequencer;
    const Fence& fence;
    const Sessions& sessions;
    const SpaceGuard& space;
    std::function<std::string()> not_ready;
    // It returns why the run waits for disk space, or "" if it does not.
    std::function<std::string()> disk_trouble;
  };
  StatusBoard(Sources sources, EventLog events, Health health)
      : from_(std::move(sources)),
        events_(std::move(events)),
        health_(std::move(health)),
        data_findings_(
            DataFindings(from_.sequencer.policy(), from_.sequencer.state())) {}

  // Any thread may call GetStatus, GetEvents and CountBulkBytes.
  void GetStatus(const Done<StatusReport>& done);
  void GetEvents(uint64_t after, absl::Duration max_wait,
                 const Done<EventsOutcome>& done);
  void CountBulkBytes(uint64_t received, uint64_t sent);

  // Only the sequencer's thread may call the next four methods.
  void OnWholeRecord(const Fact& whole) { health_.Learn(whole); }
  void OnDurable(const AppliedFact& applied, absl::Time wall_time);
  // Caches a status, which GetStatus returns while the sequencer cannot answer.
  void KeepStatus();
  void AnswerWaiters();

  // Fails all pending GetEvents calls. Call it after the sequencer has stopped.
  void CancelWaiters();

 private:
  struct Waiter {
    uint64_t after = 0;
    Instant answer_at;
    Done<EventsOutcome> done;
  };

  std::vector<HealthFinding> FindingsOfData() const;
  std::vector<HealthFinding> Findings() const;
  void LogNewFindings();
  // Pauses the run if guard.health asks for that, once for each finding.
  void PauseAfterVoidRounds();
  void NoteWork(const StatusReport& status, Instant now);
  StatusReport MakeStatus() const;
  // Answers all pending GetStatus calls. One that came just before a stall was
  // noticed thus gets the answer to the monitor's next call.
  void AnswerStatus(const std::function<absl::StatusOr<StatusReport>()>& make);
  EventsOutcome MakeEvents(uint64_t after) const;

  const Sources from_;
  std::atomic<uint64_t> bulk_received_ = 0;
  std::atomic<uint64_t> bulk_sent_ = 0;

  // Only the sequencer's thread uses the next group of fields.
  EventLog events_;
  Health health_;
  std::vector<HealthFinding> data_findings_;
  WaitingWatch waiting_;
  StuckFindings stuck_;
  TextFindings text_;
  LagWatch lag_;
  std::set<std::pair<HealthFinding::Kind, std::string>> logged_findings_;
  bool paused_for_voids_ = false;
  std::optional<Instant> idle_since_;
  uint64_t seen_bulk_bytes_ = 0;
  std::vector<Waiter> waiters_;
  uint64_t kept_revision_ = 0;
  Instant kept_at_;

  Mutex mu_;
  std::shared_ptr<const StatusReport> kept_ ABSL_GUARDED_BY(mu_);
  std::vector<Done<StatusReport>> asking_ ABSL_GUARDED_BY(mu_);
};

}  // namespace diloco

#endif  // COORDINATOR_RUNTIME_STATUS_BOARD_H_
