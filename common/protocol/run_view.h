// A RunView is what the coordinator shows one worker of the run. The
// coordinator's state machine makes its values, and the worker's reads them.
#ifndef COMMON_PROTOCOL_RUN_VIEW_H_
#define COMMON_PROTOCOL_RUN_VIEW_H_

#include <cstdint>
#include <optional>
#include <string>
#include <vector>

#include "absl/time/time.h"
#include "common/base/fencing.h"
#include "common/config/run_settings.h"
#include "common/data/data_range.h"
#include "common/io/digest.h"
#include "common/protocol/own_evaluation.h"

namespace diloco {

enum class RunPhase { kWaiting, kRunning, kPaused, kFinished };

struct FragmentView {
  uint32_t fragment = 0;
  uint64_t version = 0;
  Digest digest;
  uint64_t open_round = 0;
  // The change from the version before, if the coordinator names it.
  std::optional<Digest> change_digest = std::nullopt;
  uint64_t change_bytes = 0;
};

// The `window_steps` of a last call: the worker submits the steps that it has.
inline constexpr uint32_t kLastCallSteps = 1;

// What the worker may train in the open round of one fragment.
struct LeaseView {
  uint64_t round = 0;
  uint64_t base_version = 0;
  uint32_t steps = 0;
  bool delivered = false;
  // The steps that fill the update, carried ones included. With 0, the update
  // is full when `steps` are done.
  uint32_t window_steps = 0;
  // The position in the schedule (progress.h) and its gain per step.
  double progress = 0;
  double progress_step = 0;
  // No round of the fragment is expected to follow, so the result is applied
  // without overlap and replaces the local values.
  bool last = false;
  // Where the round ends on the run's axis of steps, which orders the rounds of
  // all fragments; 0 if the coordinator does not say.
  uint64_t due_step = 0;
  uint32_t round_steps = 0;  // Steps of the worker with the most steps.
  uint32_t fragment = 0;
  Digest base_digest = {};
  absl::Duration deadline_left = {};
  // The steps after the update, beneath which the result is then merged.
  uint32_t overlap = 0;
  // The part's turn in that overlap: it is taken after `take_after` of those
  // steps, and merged `merge_lead` steps before their end.
  uint32_t take_after = 0;
  uint32_t merge_lead = 0;
  // The worker need not repeat its steps exactly, so it takes and merges the
  // part sooner if the link allows.
  bool eager = false;
};

// A slice of the evaluation shard.
struct EvalView {
  uint64_t version = 0;
  uint32_t slice = 0;
  uint64_t first_window = 0;
  uint64_t windows = 0;
  // The version of each fragment; empty if there is only one fragment, which
  // has `version`.
  std::vector<uint64_t> versions = {};
  // The digest and size of eval.shard, which the transport fills in.
  Digest shard_digest = {};
  uint64_t shard_bytes = 0;
};

// What the worker draws, where the coordinator leases the data.
struct DataView {
  // Sequences before this position are no longer the worker's.
  uint64_t revoked = 0;
  std::vector<DataGrant> grants = {};
  // The pieces of the run's text that the worker should have. Those that are
  // assigned to it come last.
  std::vector<TextShard> shards = {};
};

// Says why a worker of a running run waits for no peer that is training.
enum class Standstill { kNone, kAwaitsWorkers, kNoShare };
// The coordinator's notice and the worker's log describe kNoShare in this way.
inline constexpr char kNoShareNotice[] =
    "data.mixture gives this worker's files no share";

struct NoticeCauses {
  Standstill standstill = Standstill::kNone;
  std::string news;  // The notice without the clauses that every round has.
};

// Names an accepted part of a pipelined update that does not count after all,
// because the other parts did not follow in time.
struct WithdrawnPart {
  uint32_t fragment = 0;
  uint64_t round = 0;
};

struct RunView {
  // AddNotice and AddNews append a clause to the notice.
  void AddNotice(const std::string& clause) {
    notice += notice.empty() ? clause : "; " + clause;
  }
  void AddNews(const std::string& clause) {
    AddNotice(clause);
    causes->news += causes->news.empty() ? clause : "; " + clause;
  }

  Fencing fencing;
  uint64_t revision = 0;
  RunPhase phase = RunPhase::kWaiting;
  std::vector<FragmentView> fragments;
  std::vector<LeaseView> leases;
  std::vector<EvalView> evals;
  std::optional<EvalView> probe;  // The loss of this slice is known.
  DataView data;
  bool drain = false;
  std::string notice;
  uint64_t folded_tokens = 0;
  // The settings in force for the leases, which may differ from those of the
  // join.
  uint64_t settings_revision = 0;
  RunSettings settings;
  // A view without causes has neither a standstill nor news.
  std::optional<NoticeCauses> causes;
  std::vector<WithdrawnPart> withdrawn = {};
  // The round of this worker's last update, if that was refused.
  uint64_t refused_round = 0;
  // The model that a worker with private text should evaluate on that text.
  std::optional<EvalView> site_eval = {};
  std::optional<SiteLosses> site_losses = {};  // Only this worker's.
  // A stop has reached its last round, which may wait for this worker.
  bool stopping = false;
};

inline NoticeCauses CausesOf(const RunView& view) {
  return view.causes.value_or(NoticeCauses());
}

}  // namespace diloco

#endif  // COMMON_PROTOCOL_RUN_VIEW_H_
