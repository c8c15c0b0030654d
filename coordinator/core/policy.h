// Holds the settings in force, as far as the state machine depends on them.
#ifndef COORDINATOR_CORE_POLICY_H_
#define COORDINATOR_CORE_POLICY_H_

#include <cstdint>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "absl/time/time.h"
#include "common/config/run_settings.h"
#include "common/data/data_range.h"
#include "coordinator/core/outer_schedule.h"
#include "coordinator/core/step_spec.h"

namespace diloco {

class RoundScript;

enum class ShortRound { kExtend, kFold, kVoid };
// The screen_cosine that rejects nothing, since no cosine is below it.
inline constexpr double kNoCosine = -1;

enum class Weighting { kTokens, kUniform, kReported, kNormalised };

// One entry of eval.sets.
struct EvalSet {
  std::string name;
  FileRef file;
  uint64_t windows = 0;  // The sequences that each evaluation covers.
};

// Holds the keys of `sync` that the state machine gets just as the run file has
// them. RoundRules (round_rules.h) says what they mean together.
struct RoundSettings : SyncSettings {
  uint32_t interval = 100;      // H, inner steps.
  uint32_t interval_first = 0;  // H of the first `rounds_first` rounds.
  uint32_t rounds_first = 0;
  bool interval_auto = false;   // The interval may change (auto_interval.h).
  uint32_t interval_start = 1;  // The value with which `auto` begins.
  // A quorum is this many updates, or this share of the workers that the round
  // waits for. If both are 0, the round waits for all.
  uint32_t quorum = 0;
  double quorum_share = 0;
  // The grace period is this long, plus this share of the time that the quorum
  // took.
  absl::Duration grace;
  double grace_share = 0.05;
  bool steps_by_speed = false;  // If false, all take `interval` steps.
  // A round's deadline; absent for `auto`.
  std::optional<absl::Duration> deadline;
  uint32_t min_updates = 1;
  ShortRound short_round = ShortRound::kExtend;
  double discount = 0.5;  // See LatePolicy.
  Weighting weighting = Weighting::kTokens;
  bool up_auto = false;  // The codec may change (auto_codec.h).
  // With either of these, leases name an overlap (overlap.h), and `overlap` is
  // 0.
  bool overlap_auto = false;
  double overlap_share = 0;
  bool fast_transfer = false;
};

struct Policy : RoundSettings {
  uint64_t train_tokens = 0;
  uint64_t batch_tokens = 0;
  // A worker that starts cold measures its speed first.
  bool join_probe = false;
  uint32_t wait_for = 1;  // Workers that must join before round 1.
  uint32_t max_workers = 256;
  absl::Duration suspect_after = absl::Seconds(5);
  absl::Duration lease = absl::Seconds(30);
  StepSpec step;  // The outer step, at the peak of its learning rate.
  OuterSchedule outer_schedule;
  double inner_lr = 4e-4;   // The peak of the inner learning rate.
  bool fine_tunes = false;  // The run has saved weights and a fine-tune's rate.
  // The inner rate decays from this share of the schedule on, if it has a
  // stable phase.
  std::optional<double> decay_from;
  // Screens (screen.h).
  double screen_norm = 0;  // Times the median; 0: none.
  bool screen_replay = false;
  // The lowest cosine allowed between an update and the others.
  double screen_cosine = kNoCosine;
  Codec codec_up = Codec::kFp16;
  uint32_t eval_every = 0;  // Versions; 0: never.
  // The cadence for the sites' private text, which needs no eval.shard.
  uint32_t site_eval_every = 0;
  uint64_t eval_windows = 0;  // Sequences of eval.shard, over all slices.
  uint64_t eval_text = 0;     // The fingerprint of eval.shard.
  std::vector<EvalSet> eval_sets;
  // Alarms that pause the run; 0: none.
  double guard_eval_rise = 0;     // Nats per token above the lowest so far.
  double guard_norm_jump = 0;     // Times the median norm of updates before.
  bool guard_health = false;      // A run that diverges or stalls is paused.
  uint32_t expected_workers = 0;  // The value of join.expected; 0 if unset.
  // The next two say what changes once a site brings its own text to a run with
  // a shared text. They are off where the run file has chosen.
  bool private_text_equalises = false;   // Steps become equal.
  bool private_text_awaits = false;      // Rounds wait for SitesToAwait.
  bool admits_one_source_twice = false;  // Only a simulation sets this.
  uint64_t seed = 0;
  // The run's training files, whose windows are leased; null: every worker
  // draws from data of its own.
  std::shared_ptr<const std::vector<DataFile>> files;
  // The files are pieces of text, with estimated lengths (text_pieces.h).
  bool text = false;
  // Every file is of one source; null: all files are drawn from alike.
  std::shared_ptr<const std::vector<DataSource>> mixture;
  uint32_t seq_len = 0;  // Tokens of a window.
  // A new run makes the fragments of a sync the parts of one round. Decisions
  // read State::parts.
  bool whole_rounds = false;
  // Rounds as another run had them; null but in a simulation.
  std::shared_ptr<const RoundScript> script;
};

// Returns the number of sites in a run that has both shared and private text.
inline uint32_t SitesToAwait(const Policy& policy) {
  return policy.expected_workers > 2 ? policy.expected_workers : 2;
}

// Workers beat so often that one lost heartbeat makes nobody a suspect.
inline absl::Duration BeatInterval(const Policy& policy) {
  return policy.suspect_after / 2.5;
}

}  // namespace diloco

#endif  // COORDINATOR_CORE_POLICY_H_
