// What the journal records: everything that was decided, and nothing that can
// be derived. Recovery evolves these; it never decides again. Durations may
// appear, instants never. coordinator/store/fact_codec maps them to
// proto/diloco/v1/journal.proto.
#ifndef COORDINATOR_CORE_FACTS_H_
#define COORDINATOR_CORE_FACTS_H_

#include <algorithm>
#include <cstdint>
#include <map>
#include <optional>
#include <string>
#include <variant>
#include <vector>

#include "absl/strings/str_cat.h"
#include "absl/time/time.h"
#include "common/data/data_range.h"
#include "common/data/data_stage.h"
#include "common/data/stretch.h"
#include "common/io/digest.h"
#include "common/protocol/offer.h"
#include "common/protocol/update_value.h"
#include "common/tensor/codec.h"
#include "coordinator/core/step_spec.h"

namespace diloco {

// What a worker may do in a round: `tokens` forecasts its update.
struct Lease {
  std::string worker;
  uint32_t steps = 0;
  uint64_t tokens = 0;          // Those of its steps and the carried ones.
  uint64_t carried_tokens = 0;  // Part of `tokens`, from earlier rounds.
  double progress = 0;          // Of the run when the window starts, 0 to 1.
  double progress_step = 0;     // Added per inner step.
  // The window ends with so many steps, those carried into it included, also
  // when `steps` are not done; 0: only `steps` count.
  uint32_t window_steps = 0;
  uint32_t overlap = 0;  // As in LeaseView.
  // The steps of the overlap over which the takes of the update's parts are
  // spread (turns.h). With 0, all parts are taken at once.
  uint32_t turn_steps = 0;

  friend bool operator==(const Lease&, const Lease&) = default;
};

// Counts tokens by their source: an entry of a worker's `mixture`, its `shard`,
// or a pattern of data.mixture.
using SourceTokens = std::map<std::string, uint64_t>;

// A version of the whole global model. Its number is the sum of its fragments'
// versions (ThetaVersion in state.h).
struct ModelVersion {
  uint64_t version = 0;
  std::vector<uint64_t> fragments = {};
  // The version completes this round in all fragments. It is 0 in mid-round.
  uint64_t round = 0;

  bool IsMidRound() const { return round == 0 && version > 0; }
  // Returns "round 3 (version 48)", or "version 50" without a round.
  std::string Name() const {
    if (round == 0) return absl::StrCat("version ", version);
    return absl::StrCat("round ", round, " (version ", version, ")");
  }
  friend bool operator==(const ModelVersion&, const ModelVersion&) = default;
};

// Selects the multiples of `count` among the versions or the rounds. A count of
// 0 selects nothing.
struct Cadence {
  uint64_t count = 0;
  bool in_rounds = false;
  // The parts of a pipelined sync, or 0. With parts, a multiple among the
  // versions selects the first model from there on that completes a round.
  uint32_t parts = 0;

  bool Includes(const ModelVersion& model) const {
    if (count == 0 || ((in_rounds || parts > 0) && model.IsMidRound()))
      return false;
    return in_rounds ? model.round % count == 0
                     : model.version % count < std::max(1U, parts);
  }
  friend bool operator==(const Cadence&, const Cadence&) = default;
};

// First record of a state directory.
struct RunCreated {
  std::string run;
  std::string lineage;  // 16 bytes.
  Digest settings_digest;
  Digest layout_digest;
  struct Fragment {
    Digest digest;  // Of version 0.
    FileRef theta_image;
    FileRef momentum_image;
    // So that every fold can be done again from the state directory alone.
    std::vector<MergeTensor> tensors = {};
    double momentum_length = 0;  // A fork's, as in RoundClosed.
    friend bool operator==(const Fragment&, const Fragment&) = default;
  };
  std::vector<Fragment> fragments;
  // A fork's model has trained on the files with these fingerprints, and the
  // fork does not know which of their sequences. They are in order.
  std::vector<uint64_t> trained_files = {};
  bool whole_rounds = false;  // This is as in Policy.
  std::string trunk = "";     // A fork has words such as "version 8 of run a".
  friend bool operator==(const RunCreated&, const RunCreated&) = default;
};

// This follows RunCreated in a fork that continues a version of its trunk.
struct RunContinued {
  std::string run;
  uint64_t version = 0;
  struct Fragment {
    uint64_t folded_tokens = 0;
    uint64_t round = 0;          // The fork's first round follows it.
    uint64_t undone_rounds = 0;  // As in FragmentState.
    friend bool operator==(const Fragment&, const Fragment&) = default;
  };
  std::vector<Fragment> fragments = {};
  // The schedule begins at these tokens, and this share of it is done at least.
  uint64_t schedule_from = 0;
  double progress = 0;
  struct Worker {
    std::string name;
    bool evicted = false;
    uint64_t rounds_folded = 0;
    uint64_t data_end = 0;
    std::vector<DataStage> stages = {};
    std::vector<uint32_t> files = {};
    uint64_t tokens_folded = 0;
    friend bool operator==(const Worker&, const Worker&) = default;
  };
  std::vector<Worker> workers = {};
  // With leased data, each file was leased up to the end of its range in
  // `leased`. The ranges in `returned` were not trained on.
  std::vector<DataRange> leased = {};
  std::vector<DataRange> returned = {};
  // The fork's run file names the same data as the trunk's.
  bool same_text = false;
  SourceTokens sources = {};  // The trunk has trained on these.
  friend bool operator==(const RunContinued&, const RunContinued&) = default;
};

// Each start of the coordinator, before it serves.
struct EpochStarted {
  uint64_t epoch = 0;
  std::string boot_nonce;  // 8 bytes.
  // The guards judge losses by these two from now on. Each is 0 if unknown.
  uint64_t vocab = 0;
  uint32_t expected_workers = 0;
  // Releases up to 0.4.0 omit this, and promise to keep no model.
  std::optional<Cadence> keep_every = {};
  uint64_t keep_free_bytes = 0;  // keep.free_space, which a backup respects.
  uint64_t keep_last = 0;        // Releases up to 0.9.0 omit keep.last.
  friend bool operator==(const EpochStarted&, const EpochStarted&) = default;
};

struct WorkerJoined {
  std::string worker;
  std::string session;  // 16 bytes.
  std::string attempt;  // 16 bytes, names the Join call.
  bool fresh = false;   // Its window and optimiser state are gone.
  std::string peer;
  // The token it presented, empty for none; Join takes it once more should the
  // reply get lost.
  std::string previous_session;
  // `assignment: leased`: the run's training files that it holds, by index,
  // ascending.
  std::vector<uint32_t> files = {};
  // This is present if the worker's own data is new or has changed.
  std::optional<DataStage> stage = {};
  std::string data_digest = {};  // As in JoinCall.
  friend bool operator==(const WorkerJoined&, const WorkerJoined&) = default;
};

// A lost worker was heard of again under its valid session.
struct WorkerReturned {
  std::string worker;
  friend bool operator==(const WorkerReturned&,
                         const WorkerReturned&) = default;
};

// kRefused: its probe found another loss than the run has; it may join again.
// kReadmitted: its eviction is undone, and it counts as having left.
enum class Departure {
  kLeft = 1,
  kLost = 2,
  kEvicted = 3,
  kRefused = 4,
  kReadmitted = 5
};

struct WorkerDeparted {
  std::string worker;
  Departure departure = Departure::kLeft;
  std::string reason;
  friend bool operator==(const WorkerDeparted&,
                         const WorkerDeparted&) = default;
};

struct DrainRequested {
  std::string worker;
  friend bool operator==(const DrainRequested&,
                         const DrainRequested&) = default;
};

struct RoundOpened {
  uint32_t fragment = 0;
  uint64_t round = 0;
  uint64_t base_version = 0;
  std::vector<Lease> leases;  // In worker-name order.
  struct Skipped {
    std::string worker;
    std::string reason;
    friend bool operator==(const Skipped&, const Skipped&) = default;
  };
  std::vector<Skipped> skipped;
  absl::Duration deadline;  // From opening, or from a restart.
  std::string reason;
  // The number of fragments that share this round (parts.h), or 0 if the round
  // is this fragment's alone, as all are up to release 0.5.0.
  uint32_t parts = 0;
  friend bool operator==(const RoundOpened&, const RoundOpened&) = default;
};

// A deadline passed with fewer than min_updates, or nobody with a lease is
// left: wait on, with leases for those who had none.
struct RoundExtended {
  uint32_t fragment = 0;
  uint64_t round = 0;
  std::vector<Lease> added;
  std::string reason;
  friend bool operator==(const RoundExtended&, const RoundExtended&) = default;
};

// The round's last call: these workers are to submit the steps that they have.
// It changes only their views, so a restarted coordinator calls them again.
struct UpdatesRequested {
  uint32_t fragment = 0;
  uint64_t round = 0;
  std::vector<std::string> workers;  // In name order.
  friend bool operator==(const UpdatesRequested&,
                         const UpdatesRequested&) = default;
};

// A worker that the round was opened without takes part after all. The round
// does not wait for it: what it has not delivered by the close it carries on.
struct LeaseAdded {
  uint32_t fragment = 0;
  uint64_t round = 0;
  Lease lease;
  std::string reason;
  friend bool operator==(const LeaseAdded&, const LeaseAdded&) = default;
};

// `assignment: leased`: the next stretch of what the worker draws.
struct DataLeased {
  std::string worker;
  DataGrant grant;
  uint32_t window_tokens = 0;
  friend bool operator==(const DataLeased&, const DataLeased&) = default;
};

// A worker that is away has it no more: what it was leased and did not hand in
// goes to others. Should it come back, it draws what it is leased from then on.
struct DataReclaimed {
  std::string worker;
  friend bool operator==(const DataReclaimed&, const DataReclaimed&) = default;
};

// From now on, the worker is to hold shards of these pieces of the run's text.
struct TextAssigned {
  std::string worker;
  std::vector<uint32_t> pieces;  // In ascending order.
  friend bool operator==(const TextAssigned&, const TextAssigned&) = default;
};

// A piece has become a shard for the first time, so its sequences can be
// leased.
struct TextPrepared {
  std::string worker;  // Empty if a fork has the shard from its trunk.
  TextShard shard;
  friend bool operator==(const TextPrepared&, const TextPrepared&) = default;
};

// The update is verified and fsynced in its spool; its receipt may go out.
struct UpdateCommitted {
  uint32_t fragment = 0;
  uint64_t round = 0;
  std::string worker;
  UpdateValue value;
  float max_abs = 0;
  double norm = 0;
  std::vector<float> sketch =
      {};  // common/tensor/sketch.h; empty: none was made.
  friend bool operator==(const UpdateCommitted&,
                         const UpdateCommitted&) = default;
};

// What an update was refused by (screen.h). On disk: never renumber.
enum class Screen : uint32_t {
  kContent = 0,  // Of its own bytes, on arrival.
  kReplay = 1,
  kNorm = 2,
  kCosine = 3,
};
inline constexpr Screen kScreens[] = {Screen::kContent, Screen::kReplay,
                                      Screen::kNorm, Screen::kCosine};
// Compares the updates of a round, when it could close.
constexpr bool ComparesRound(Screen screen) {
  return screen == Screen::kNorm || screen == Screen::kCosine;
}
constexpr const char* ScreenName(Screen screen) {
  switch (screen) {
    case Screen::kContent:
      return "content";
    case Screen::kReplay:
      return "replay";
    case Screen::kNorm:
      return "norm";
    case Screen::kCosine:
      return "cosine";
  }
  return "unknown";
}

// The update was complete but unusable; its key is used up. By a screen that
// compares the round's also one that was committed: it does not count any more.
struct UpdateRefused {
  uint32_t fragment = 0;
  uint64_t round = 0;
  std::string worker;
  Digest digest;
  std::string reason;
  Screen screen = Screen::kContent;
  // kNorm: norm over the summed learning rate, and the most that would pass.
  // kCosine: that to the others, and the least that would.
  double figure = 0;
  double limit = 0;
  friend bool operator==(const UpdateRefused&, const UpdateRefused&) = default;
};

// The parts of the worker's update that are not closed yet do not count,
// because the rest has not followed. Until the round is released, the worker
// may submit again.
struct UpdateWithdrawn {
  uint64_t round = 0;
  std::string worker;
  std::string reason;
  friend bool operator==(const UpdateWithdrawn&,
                         const UpdateWithdrawn&) = default;
};

// What the norm screen compares. 0: a zero update, or not recorded.
struct UpdateNorm {
  double whole = 0;
  double per_lr = 0;  // Over the learning rates that its steps add up to.
  friend bool operator==(const UpdateNorm&, const UpdateNorm&) = default;
};

struct RoundMember {
  std::string worker;
  uint64_t weight = 0;  // Tokens, up to their limit (or 1 when uniform).
  Digest digest;
  uint64_t tokens = 0;
  UpdateNorm norm = {};
  // In a round of several parts, the norm of the whole update.
  std::optional<UpdateNorm> norm_of_all = {};
  std::vector<OfferedPart> parts = {};  // Only in such a round's first part.

  UpdateNorm ScreenedNorm() const { return norm_of_all.value_or(norm); }
  friend bool operator==(const RoundMember&, const RoundMember&) = default;
};

// A member that failed after the round's first part was released.
struct IncompleteMember {
  std::string worker;
  uint32_t counted = 0;
  uint32_t parts = 0;

  // Every report uses these words.
  std::string Text() const {
    return absl::StrCat(worker, " counted in ", counted, " of ", parts,
                        " parts");
  }
  friend bool operator==(const IncompleteMember&,
                         const IncompleteMember&) = default;
};

// Fold these, in this order (worker name). No version follows a void round,
// and theta stays.
struct RoundClosed {
  uint32_t fragment = 0;
  uint64_t round = 0;
  std::vector<RoundMember> members;
  std::vector<std::string> missing;  // Waited for, not in the fold.
  double loss = 0;                   // Token-weighted mean of the members.
  absl::Duration duration;           // Since opening or restart.
  StepSpec step;
  std::string reason;
  // The members trained on these. Only the first fragment's rounds record them.
  SourceTokens sources = {};
  std::vector<IncompleteMember> incomplete = {};
  // The length of the pseudo-gradients in the outer momentum after this step,
  // relative to the fastest site's. It is in (0, 1], or 0 if unknown.
  double momentum_length = 0;

  // A part that has lost all members is published with a change of zero, so
  // that its round still ends with a model.
  bool IsVoid() const { return members.empty() && incomplete.empty(); }
  friend bool operator==(const RoundClosed&, const RoundClosed&) = default;
};

// The files of a fragment that a store run stops retaining.
struct DroppedFiles {
  struct Versions {
    uint64_t first = 0;
    uint64_t last = 0;
    friend bool operator==(const Versions&, const Versions&) = default;
  };
  std::vector<Versions> snapshots = {};
  std::vector<Versions> changes = {};
  friend bool operator==(const DroppedFiles&, const DroppedFiles&) = default;
};

struct VersionPublished {
  uint32_t fragment = 0;
  uint64_t round = 0;
  uint64_t version = 0;
  Digest digest;  // Of the fp32 fragment.
  FileRef blob;   // The encoded change from version - 1.
  // Set (bytes > 0) when the fold wrote an image of this version.
  FileRef theta_image;
  FileRef momentum_image;
  uint64_t folded_tokens = 0;  // Of the run, all rounds so far.
  // If it is present, the store retains every other file that the journal names
  // of this fragment. Local runs and release 0.3.0 delete without a record.
  std::optional<DroppedFiles> dropped = {};
  // The whole model has this version now. Releases up to 0.4.0 write 0.
  uint64_t model_version = 0;
  friend bool operator==(const VersionPublished&,
                         const VersionPublished&) = default;
};

// A snapshot that was written after its version had been published.
struct SnapshotWritten {
  uint32_t fragment = 0;
  uint64_t version = 0;
  FileRef theta_image;
  FileRef momentum_image;
  friend bool operator==(const SnapshotWritten&,
                         const SnapshotWritten&) = default;
};

// The run gains or loses reasons to keep a model (KeepReason in kept_models.h).
struct KeepChanged {
  ModelVersion model;
  uint32_t added = 0;
  uint32_t removed = 0;
  std::string reason = "";
  friend bool operator==(const KeepChanged&, const KeepChanged&) = default;
};

// `version` numbers the copies of theta: ThetaVersion (state.h).
struct EvalOpened {
  uint64_t version = 0;
  std::vector<uint64_t> versions;  // By fragment; empty when there is one.
  struct Slice {
    std::string worker;
    uint64_t first_window = 0;
    uint64_t windows = 0;
    std::string set =
        "";             // It is a name in eval.sets, or empty for eval.shard.
    uint64_t text = 0;  // It is the fingerprint of that file, or 0 if unknown.
    friend bool operator==(const Slice&, const Slice&) = default;
  };
  std::vector<Slice> slices;
  friend bool operator==(const EvalOpened&, const EvalOpened&) = default;
};

struct EvalReassigned {
  uint64_t version = 0;
  uint32_t slice = 0;
  std::string worker;
  std::string reason;
  friend bool operator==(const EvalReassigned&,
                         const EvalReassigned&) = default;
};

struct EvalReported {
  uint64_t version = 0;
  uint32_t slice = 0;
  std::string worker;
  double loss_sum = 0;
  uint64_t tokens = 0;
  friend bool operator==(const EvalReported&, const EvalReported&) = default;
};

// An evaluation that can no longer complete (nobody holds that version).
struct EvalAbandoned {
  uint64_t version = 0;
  std::string reason;
  friend bool operator==(const EvalAbandoned&, const EvalAbandoned&) = default;
};

// A site has evaluated the global model on its own validation data.
struct SiteEvaluated {
  std::string worker;
  uint64_t version = 0;
  double loss_sum = 0;
  uint64_t tokens = 0;

  double loss() const { return loss_sum / static_cast<double>(tokens); }
  friend bool operator==(const SiteEvaluated&, const SiteEvaluated&) = default;
};

struct PauseChanged {
  bool paused = false;
  std::string reason;
  bool guard = false;  // The guard's alarm.
  friend bool operator==(const PauseChanged&, const PauseChanged&) = default;
};

// No round opens after this one.
struct StopRequested {
  uint64_t after_round = 0;
  std::string reason;
  friend bool operator==(const StopRequested&, const StopRequested&) = default;
};

// Keys of the run file got other values, in their canonical spelling.
struct SettingsChanged {
  struct Change {
    std::string key;
    std::string before;
    std::string after;
    // It judges what comes next, also in an open round. Otherwise it waits for
    // that round to close: a round keeps the settings that it opened under.
    bool at_once = false;
    friend bool operator==(const Change&, const Change&) = default;
  };
  uint64_t revision = 0;  // Grows by one with each.
  std::vector<Change> changes;
  uint64_t from_round = 0;  // The first that opens under all of it.
  bool reopens = false;     // The run had finished and goes on.
  Digest settings_digest;   // Of all settings after it.
  std::string by;
  std::string reason;
  // A new learning-rate schedule begins when the changes come into force.
  bool restarts_schedule = false;
  friend bool operator==(const SettingsChanged&,
                         const SettingsChanged&) = default;
};

struct RunFinished {
  std::string reason;
  friend bool operator==(const RunFinished&, const RunFinished&) = default;
};

// The run goes on from these versions under another identity, after a rollback
// or from a backup: what came later does not count, the open round is dropped,
// and every worker starts afresh. Written by dilococtl, never decided.
struct LineageStarted {
  std::string lineage;  // 16 bytes.
  struct Fragment {
    uint64_t version = 0;
    Digest digest;
    FileRef theta_image;
    FileRef momentum_image;
    uint64_t folded_tokens = 0;  // Into this fragment; unused when it is alone.
    double momentum_length = 0;  // As in FragmentState, like the next field.
    uint64_t undone_rounds = 0;
    friend bool operator==(const Fragment&, const Fragment&) = default;
  };
  std::vector<Fragment> fragments;
  uint64_t folded_tokens = 0;  // Of the run.
  std::string reason;
  SourceTokens undone_sources = {};  // The discarded versions trained on these.
  double progress_floor = 0;         // A restore keeps that of SettingsState.
  uint64_t round = 0;                // As in ModelVersion.

  uint64_t version() const {
    uint64_t sum = 0;
    for (const Fragment& fragment : fragments) sum += fragment.version;
    return sum;
  }
  friend bool operator==(const LineageStarted&,
                         const LineageStarted&) = default;
};

using Fact =
    std::variant<RunCreated, EpochStarted, WorkerJoined, WorkerReturned,
                 WorkerDeparted, DrainRequested, RoundOpened, RoundExtended,
                 UpdateCommitted, UpdateRefused, RoundClosed, VersionPublished,
                 EvalOpened, EvalReassigned, EvalReported, EvalAbandoned,
                 PauseChanged, StopRequested, RunFinished, LineageStarted,
                 SettingsChanged, LeaseAdded, DataLeased, DataReclaimed,
                 SnapshotWritten, UpdatesRequested, RunContinued, KeepChanged,
                 UpdateWithdrawn, TextAssigned, TextPrepared, SiteEvaluated>;

}  // namespace diloco

#endif  // COORDINATOR_CORE_FACTS_H_
