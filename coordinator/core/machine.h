// The deciding code: pure functions of state, event and time. No I/O, no
// threads, no randomness; ids come in with the event. The sequencer in
// coordinator/runtime is the only caller in the daemon.
//
//   Decision d = Decide(policy, state, soft, event, now);
//   journal d.facts; answer d.status once they are durable.
//
// After Join the worker's session is state.workers.at(name).session (a repeat
// of an attempt gets the session it got before).
#ifndef COORDINATOR_CORE_MACHINE_H_
#define COORDINATOR_CORE_MACHINE_H_

#include <memory>
#include <optional>
#include <string>
#include <variant>
#include <vector>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "common/protocol/progress_report.h"
#include "common/protocol/run_view.h"
#include "coordinator/core/facts.h"
#include "coordinator/core/policy.h"
#include "coordinator/core/round_script.h"
#include "coordinator/core/state.h"

namespace diloco {

struct Soft;

struct JoinEvent {
  std::string worker;
  std::string attempt;
  std::string previous_session;
  std::string new_session;  // Random, drawn by the runtime.
  bool fresh = false;
  bool take_over = false;
  std::string peer;
  // Digests of its training files, as its dataset.json states them.
  std::vector<Digest> files = {};
  // These two are as in JoinCall.
  std::vector<OfferedSource> sources = {};
  uint64_t data_cursor = 0;
  bool from_related_run = false;  // It last joined this run's trunk or a fork.
  bool takes_text = false;
  std::string data_digest = {};  // As in JoinCall.
};
// The worker was heard of; `step_seconds` 0 when it has none to report.
struct BeatEvent {
  std::string worker;
  double step_seconds = 0;
  std::optional<WindowReport> window = std::nullopt;  // Of fragment 0.
  std::vector<WindowReport> others = {};              // Of the other fragments.
  uint64_t data_wanted = 0;  // How far it may soon be in its data, tokens.
  // That no steps hid, of the last version; absent: not told.
  std::optional<double> download_seconds = std::nullopt;
  std::optional<Offer> offer = std::nullopt;
  uint64_t sync_round = 0;  // These two are as in ProgressReport.
  double sync_seconds = 0;
  std::optional<TextReport> text = std::nullopt;
  bool downloading = false;  // It is fetching or probing a version.
};
// What a worker that starts cold found of the version that it holds; no tokens:
// it found nothing to compare with. One that is refused has left, and its
// `refusal` says why.
struct ProbeEvent : ProbeReport {
  std::string worker;
};
// `value` was verified and fsynced in its spool.
struct UpdateVerifiedEvent {
  std::string worker;
  uint32_t fragment = 0;
  uint64_t round = 0;
  UpdateValue value;
  float max_abs = 0;
  double norm = 0;
  double upload_seconds = 0;       // From first byte to Finish; 0: not known.
  std::vector<float> sketch = {};  // As UpdateCommitted's.
};
struct UpdateUnusableEvent {
  std::string worker;
  uint32_t fragment = 0;
  uint64_t round = 0;
  Digest digest;
  std::string reason;
};
struct FoldDoneEvent {
  VersionPublished published;
};
struct SnapshotDoneEvent {
  SnapshotWritten written;
};
// The caller has checked that the models which gain a reason are whole.
struct KeepEvent {
  std::vector<KeepChanged> changes;
};
struct EvalReportEvent {
  std::string worker;
  uint64_t version = 0;
  uint32_t slice = 0;
  double loss_sum = 0;
  uint64_t tokens = 0;
};
struct LeaveEvent {
  std::string worker;
  std::string reason;
};
struct PauseEvent {
  bool paused = true;
  std::string reason;
  bool guard = false;  // guard.health asks for it.
};
struct StopEvent {
  std::optional<uint64_t> after_round;  // Absent: the open or last one.
  std::string reason;
};
struct DrainEvent {
  std::string worker;
};
struct EvictEvent {
  std::string worker;
  std::string reason;
  bool undo = false;
};
// `changes` hold against the settings of `base_revision`; the caller has
// checked the values. `train_tokens` is what follows from them.
struct SettingsEvent {
  uint64_t base_revision = 0;
  std::vector<SettingsChanged::Change> changes;
  uint64_t train_tokens = 0;
  Digest settings_digest;
  std::string by;
  std::string reason;
  bool restart_schedule = false;
};
// Returns the error with which Decide would refuse the event, or OK.
absl::Status CheckSettingsEvent(const State& state, const SettingsEvent& event);
// The fact that the event becomes.
SettingsChanged ToFact(const SettingsEvent& event, const State& state);
// Time passed. Every decision also does what has become due (rounds that close
// or open, lost workers, evaluations), so a tick once a second is enough.
struct TickEvent {
  // Why the disk has no room for another round, in words; empty: it has.
  std::string no_room;
};

using Event =
    std::variant<JoinEvent, BeatEvent, ProbeEvent, UpdateVerifiedEvent,
                 UpdateUnusableEvent, FoldDoneEvent, SnapshotDoneEvent,
                 EvalReportEvent, LeaveEvent, PauseEvent, StopEvent, DrainEvent,
                 EvictEvent, SettingsEvent, KeepEvent, TickEvent>;

struct Decision {
  absl::Status status;  // What the caller is told; facts only when OK.
  std::vector<Fact> facts;
  std::string reason;  // In words, for the log; may be empty.
  std::vector<std::string> warnings = {};
};

// `state` becomes what Evolve makes of the facts, in order, and `soft` hears of
// event and facts; a refused event changes neither.
//
// Facts of one decision may be cut anywhere by a crash: what is then missing
// becomes due again and a later decision catches up. `policy` is that of
// state.settings.in_force; where the decision itself changes those, it ends
// there, and what is due then waits for the next one, under the new policy.
Decision Decide(const Policy& policy, State& state, Soft& soft,
                const Event& event, Instant now);

// What an upload's key and value are worth right now (BeginUpload and each
// later call). kRefused: the key is used up by an unusable update. kLate: the
// round closed without it.
struct UploadVerdict {
  enum class Kind { kSend, kAccepted, kLate, kRefused };
  Kind kind = Kind::kSend;
  std::string reason;
  std::optional<StoredUpdate> committed;
};
// ALREADY_EXISTS: same key, other values. INVALID_ARGUMENT: wrong base, codec,
// size, a round of the future, no tokens. FAILED_PRECONDITION: no lease in that
// round. PERMISSION_DENIED: evicted. `expected_bytes` is the size of a full
// update.
absl::StatusOr<UploadVerdict> JudgeUpload(const Policy& policy,
                                          const State& state,
                                          const std::string& worker,
                                          uint32_t fragment, uint64_t round,
                                          const UpdateValue& value,
                                          uint64_t expected_bytes);

// What is decided already about a key, for a call that comes again: kAccepted
// or kRefused; absent: nothing. ALREADY_EXISTS: an update with another digest
// was accepted.
absl::StatusOr<std::optional<UploadVerdict>> DecidedUpload(
    const State& state, const std::string& worker, uint32_t fragment,
    uint64_t round, const Digest& digest);

// The number in the run of each training file that a worker offers, from 1 on;
// 0: the run does not have it, or leases nothing.
std::vector<uint32_t> FileNumbers(const Policy& policy,
                                  const std::vector<Digest>& offered);

// The worker that holds this session, or why not: UNAUTHENTICATED (unknown),
// PERMISSION_DENIED (superseded by a newer process; evicted). The session of a
// worker that left is still known, so that Leave can be repeated.
absl::StatusOr<std::string> WorkerOfSession(const State& state,
                                            const std::string& session);

// The fold that must run now, if any: re-derived after a restart.
struct FoldOrder {
  RoundClosed closed;
  uint64_t base_version = 0;
  // Set by the runtime: write an image, so that the uploads can be deleted.
  bool short_of_space = false;
};
std::optional<FoldOrder> PendingFold(const State& state, uint32_t fragment);

// What one worker is shown. An unknown name gets phase and notice only.
// It leaves fencing, revision, fragments, tokens and settings to the caller.
RunView ViewFor(const Policy& policy, const State& state, const Soft& soft,
                const std::string& worker, Instant now);

// Returns a slice of the newest version whose loss is known, for probes.
std::optional<EvalView> ProbeSlice(const Policy& policy, const State& state);

// Returns what a worker needs to evaluate slice `index` of `slices`, or nothing
// if the run file has replaced or dropped its text since.
std::optional<EvalView> SliceView(const Policy& policy,
                                  const std::vector<EvalSlice>& slices,
                                  uint32_t index, uint64_t version,
                                  std::vector<uint64_t> versions);

// What a probe is worth against the evaluations of the version that it is of.
// Losses within 1 % of each other agree.
struct ProbeVerdict {
  enum class Kind { kAgrees, kDiffers, kNotCompared };
  Kind kind = Kind::kNotCompared;
  std::string reason;  // In words, with both figures.
};
ProbeVerdict JudgeProbe(const State& state, const ProbeEvent& probe);

// active, suspect, lost, left, refused or evicted, for status and log lines.
const char* StandingOf(const Policy& policy, const State& state,
                       const Soft& soft, const std::string& worker,
                       Instant now);

// H of a round.
uint32_t IntervalOfRound(const Policy& policy, uint64_t round);

}  // namespace diloco

#endif  // COORDINATOR_CORE_MACHINE_H_
