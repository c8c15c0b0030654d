// The coordinator's durable state, rebuilt by evolving the journal's facts.
#ifndef COORDINATOR_CORE_STATE_H_
#define COORDINATOR_CORE_STATE_H_

#include <cstdint>
#include <map>
#include <optional>
#include <set>
#include <string>
#include <vector>

#include "absl/status/status.h"
#include "common/base/clock.h"
#include "coordinator/core/facts.h"
#include "coordinator/core/guard_state.h"
#include "coordinator/core/kept_models.h"
#include "coordinator/core/site_curve.h"

namespace diloco {

// Workers that left or are lost and whose state is kept, for their return and
// for status. When one more comes, the one that has been away longest is
// forgotten: under its name a new worker may join, tokens that it carried do
// not count, and a repeat of its last upload is answered as by a stranger. One
// that an open round, fold or evaluation names is never forgotten, nor is an
// evicted one: those may not join again.
inline constexpr size_t kRememberedDepartures = 1000;

inline constexpr size_t kBlankAttempts = 16;

// active -> lost (silent for the lease) -> active (heard again or joined)
// active, lost -> left -> active (joined again); any -> evicted; evicted ->
// left (readmitted).
enum class Membership { kActive, kLost, kLeft, kEvicted };
const char* MembershipName(Membership membership);

// What a worker draws where the coordinator leases the data: a stream of
// windows, of which the places below are counted.
struct LeasedData {
  std::vector<uint32_t> files;    // That it holds, by index.
  std::vector<DataGrant> grants;  // With something that is not settled.
  uint64_t end = 0;               // Behind its newest grant.
  uint64_t settled = 0;  // What is before it is folded, or was given back.
  uint64_t revoked = 0;  // What is before it may be trained by others.
  std::vector<uint32_t> pieces;  // As in TextAssigned.

  friend bool operator==(const LeasedData&, const LeasedData&) = default;
};

struct WorkerState {
  Membership membership = Membership::kActive;
  std::string session;
  std::string previous_session;  // What the last Join presented.
  std::string replaced_session;  // What the last Join ended.
  std::string attempt;
  // Attempts of Joins that presented no token, oldest first: a copy of one of
  // them that comes late must not take the name from a newer process.
  std::vector<std::string> blank_attempts;
  std::string peer;
  bool draining = false;
  std::string refusal;  // Why its newest session was refused, once it was.
  uint64_t rounds_folded = 0;    // Of all fragments.
  uint64_t fragment_tokens = 0;  // Folded, summed over the fragments.
  uint64_t tokens_folded = 0;    // Their mean over the fragments.
  uint64_t data_end = 0;         // Furthest that its updates have reached.
  uint64_t departed_at = 0;      // State::revision when it left or was lost.
  LeasedData data;
  std::vector<DataStage> stages;  // It has drawn its own data in these.
  // So many rounds of fragment 0 in a row were aggregated without it.
  uint64_t rounds_missed = 0;
  std::optional<SiteCurve> validation;  // On the site's own data.
  std::string data_digest;              // As in its last join.

  friend bool operator==(const WorkerState&, const WorkerState&) = default;
};

// An update that counts, and the sequence number of the record that says so.
struct StoredUpdate : UpdateCommitted {
  uint64_t sequence = 0;

  friend bool operator==(const StoredUpdate&, const StoredUpdate&) = default;
};

struct OpenRound {
  uint64_t round = 0;
  uint64_t base_version = 0;
  uint32_t steps = 0;  // Of a whole window.
  std::map<std::string, Lease> leases;
  std::set<std::string> late;  // Of `leases`: the round does not wait for them.
  std::map<std::string, StoredUpdate> committed;
  std::map<std::string, UpdateRefused> refused;
  absl::Duration deadline;  // Of one period; an extension starts another.
  std::string reason;       // Of its opening, in words.
  uint32_t parts = 0;       // As in RoundOpened.

  friend bool operator==(const OpenRound&, const OpenRound&) = default;
};

// Covers the lease of a worker's last update, and the rounds that have closed
// since. Invariant: TokenLimit (token_limit.h) never cuts an honest worker.
struct LeaseAccount {
  uint64_t steps = 0;      // Their steps and overlaps.
  uint64_t max_batch = 0;  // The most tokens in one of those steps.
  uint64_t missed = 0;     // The number of leases that ended without an update.

  friend bool operator==(const LeaseAccount&, const LeaseAccount&) = default;
};

// Of a worker in one fragment.
struct WindowState {
  // Tokens of leases whose round closed without this worker since it was last
  // folded; under `late: carry` they extend its next lease.
  uint64_t carried_tokens = 0;
  double progress_reached = 0;  // End of its last window: never goes back.
  // In its data, tokens: where its window began, and where a lease ends that it
  // gets there. What it trains of leases that it missed is not in it.
  uint64_t data_start = 0;
  uint64_t data_planned = 0;
  // The overlap of the worker's last lease, with which its next one begins.
  uint64_t overlapped_steps = 0;
  LeaseAccount account;  // The other counts serve the schedule.

  friend bool operator==(const WindowState&, const WindowState&) = default;
};

// An update that was accepted, for the recognition of one that comes again.
struct SeenUpdate {
  Digest digest;
  uint64_t round = 0;
  std::string worker;

  friend bool operator==(const SeenUpdate&, const SeenUpdate&) = default;
};
inline constexpr size_t kSeenUpdates = 1024;
inline constexpr size_t kNormHistory = 16;
// A run pauses once this many rounds in a row have refused every update.
inline constexpr uint32_t kMostRefusedRounds = 5;
inline constexpr size_t kFormerDigests = 64;

struct FragmentState {
  uint64_t version = 0;
  Digest digest;
  std::vector<Digest> former;  // Of the versions before it, newest last.
  uint64_t last_round = 0;     // Highest round number used; 0 before the first.
  uint64_t first_round = 1;  // Of this lineage: its window ends at the offset.
  // Where the windows of the newest round end on the run's axis of steps. It
  // puts the rounds of all fragments in one order, the same for everyone.
  uint64_t due_step = 0;
  uint64_t folded_tokens = 0;
  uint32_t voids = 0;  // Rounds in a row whose deadline passed for nothing.
  std::map<std::string, WindowState> windows;  // By worker.
  std::vector<double> norms;  // Of the updates folded last, newest last.
  std::optional<OpenRound> open;
  // Closed, not yet published: the fold is pending.
  std::optional<RoundClosed> folding;
  // The last verdict on each worker's key, for repeated calls after the close.
  std::map<std::string, StoredUpdate> last_committed;
  std::map<std::string, UpdateRefused> last_refused;
  // What screens compare with, oldest first: the updates accepted last, and
  // the norms of each worker's updates that were folded last.
  std::vector<SeenUpdate> seen;
  std::map<std::string, std::vector<UpdateNorm>> norm_history;
  // The highest norms that any worker has sustained in aggregated updates.
  UpdateNorm highest_norm;
  uint32_t refused_rounds = 0;  // Rounds in a row that refused every update.
  // The round of each worker's withdrawn part, until its next part arrives.
  std::map<std::string, uint64_t> withdrawn;
  double momentum_length = 0;  // As in the RoundClosed that made `version`.
  // The number of rounds that rollbacks and restores have dropped. Their
  // numbers are not reused, so the outer schedule skips them.
  uint64_t undone_rounds = 0;

  WindowState WindowOf(const std::string& worker) const {
    const auto found = windows.find(worker);
    return found == windows.end() ? WindowState{} : found->second;
  }

  friend bool operator==(const FragmentState&, const FragmentState&) = default;
};

struct EvalSlice {
  std::string worker;
  uint64_t first_window = 0;
  uint64_t windows = 0;
  std::optional<double> loss_sum;
  uint64_t tokens = 0;
  std::string set = "";  // These two are as in EvalOpened.
  uint64_t text = 0;

  friend bool operator==(const EvalSlice&, const EvalSlice&) = default;
};

struct EvalState {
  uint64_t version = 0;
  std::vector<uint64_t> versions;  // By fragment; empty when there is one.
  std::vector<EvalSlice> slices;

  friend bool operator==(const EvalState&, const EvalState&) = default;
};

struct EvalResult {
  uint64_t version = 0;
  double loss = 0;  // Nats per token.
  uint64_t tokens = 0;
  std::vector<EvalSlice> slices;  // All reported, for repeated reports.
  // These are the losses on eval.sets. They count towards `loss` only in a run
  // without eval.shard.
  std::map<std::string, double> sets = {};

  friend bool operator==(const EvalResult&, const EvalResult&) = default;
};

inline constexpr char kRateKey[] = "train.optimizer.lr";
inline bool IsScheduleKey(const std::string& key) {
  return key == "train.tokens" || key == kRateKey ||
         key.starts_with("train.schedule.");
}
// A fork records the settings of its cooldown with this reason, before its
// first start.
inline constexpr char kCooldownReason[] = "cooldown";

// What was changed of the settings that the run was created with. The values of
// keys that were never changed are not here.
struct SettingsState {
  uint64_t revision = 0;  // Of the newest SettingsChanged.
  std::map<std::string, std::string> accepted;
  // `accepted` but for what waits for the open round to close.
  std::map<std::string, std::string> in_force;
  uint64_t applied = 0;  // Grows whenever `in_force` changes.
  // Digests of all settings before each change, oldest first.
  std::vector<Digest> former;
  // Progress that some worker had reached at the newest change: a schedule does
  // not go back when the run gets longer.
  double progress_floor = 0;
  // The learning-rate schedule spans the tokens from here to train.tokens.
  uint64_t schedule_from = 0;
  uint32_t schedule_restarts = 0;
  bool restart_due = false;  // A restart waits for the open round to close.
  // A cooldown has replaced these values, and nothing has changed them since.
  std::map<std::string, std::string> before_cooldown;

  friend bool operator==(const SettingsState&, const SettingsState&) = default;
};

inline constexpr size_t kGuardNorms = 32;
// With fewer norms to compare with nothing is a jump.
inline constexpr size_t kFewestNorms = 8;

// What was leased of the run's training files, and what came back.
struct DataState {
  struct File {
    uint64_t epoch = 0;
    uint64_t next = 0;  // Place in its order that was not leased yet.
    friend bool operator==(const File&, const File&) = default;
  };
  uint32_t window_tokens = 0;      // Of one window; 0: nothing was leased yet.
  std::map<uint32_t, File> files;  // By index; those that were drawn from.
  std::map<uint32_t, File> mixed;  // The same when the mixture was changed.
  // Leased and not folded; in order of epoch, file and place, none touch.
  std::vector<DataRange> returned;
  uint64_t folded = 0;                  // Windows.
  std::vector<uint64_t> trained_files;  // RunCreated gives them.
  // The model has trained on these, whether the data is leased or not.
  SourceTokens sources;
  std::map<uint32_t, TextShard> shards;  // Of the run's text, by piece.

  friend bool operator==(const DataState&, const DataState&) = default;
};

struct State {
  std::string run;
  std::string lineage;
  std::vector<std::string> past_lineages;  // That this one goes on from.
  Digest settings_digest;                  // Of the settings as accepted.
  SettingsState settings;
  Digest layout_digest;
  uint64_t epoch = 0;
  std::string boot_nonce;
  // Grows by one with every fact: the sequence number of the newest one.
  uint64_t revision = 0;
  std::map<std::string, WorkerState> workers;
  std::vector<FragmentState> fragments;
  // A token trains every fragment and is folded once into each: the mean over
  // the fragments.
  uint64_t folded_tokens = 0;
  bool started = false;  // The first round has opened.
  bool paused = false;
  std::string pause_reason;
  GuardState guard;
  KeptModels kept;
  DataState data;
  std::optional<uint64_t> stop_after_round;
  std::string stop_reason;
  bool finished = false;
  std::string finish_reason;
  std::optional<EvalState> eval;            // Open evaluation.
  std::optional<EvalResult> last_eval;      // Newest complete one.
  std::optional<uint64_t> evaluated_until;  // Newest version ever opened.
  uint32_t abandoned_evals = 0;  // So many have been since `last_eval`.
  uint32_t parts = 1;            // The fragments in each round (parts.h).
  // The close of a round's first part, until its last part closes. A member
  // that fails meanwhile moves from `members` to `incomplete`.
  std::optional<RoundClosed> released;
  // The newest model that is not in the middle of a round's parts.
  ModelVersion newest;
  double overlap_share = 0;  // LeasedOverlap (overlap.h) of the newest round.

  friend bool operator==(const State&, const State&) = default;
};

// Numbers the copies of theta that there were: it grows by one with each
// version that a fragment publishes. Of one fragment it is the version.
uint64_t ThetaVersion(const State& state);
// The versions by fragment that theta consists of; empty when there is one
// fragment, whose version says it all.
std::vector<uint64_t> ThetaVersions(const State& state);

// Returns the number of rounds that have included an update of the worker.
inline uint64_t RoundsOf(const State& state, const WorkerState& worker) {
  return (worker.rounds_folded + state.parts - 1) / state.parts;
}

// Returns whether the global model has just completed a multiple of `every`
// outer steps. A run that once continued from the middle of a sync completes
// them between the multiples of its fragments.
inline bool CompletesMultipleOf(const State& state, uint64_t every) {
  const uint64_t version = ThetaVersion(state);
  return (state.parts == 1 || version == state.newest.version) &&
         version % (every * state.fragments.size()) < state.parts;
}

// Applies one fact. Facts come from Decide or from the journal; an impossible
// one is a bug or a damaged journal: INVALID_ARGUMENT, state unchanged.
absl::Status Evolve(State& state, const Fact& fact);

}  // namespace diloco

#endif  // COORDINATOR_CORE_STATE_H_
