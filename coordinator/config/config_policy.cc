// What a configuration means for the coordinator's decisions and for workers:
// MakePolicy and MakeRunSettings of config.h.
#include <algorithm>

#include "common/data/fingerprint.h"
#include "coordinator/config/config.h"
#include "coordinator/config/defaults.h"
#include "coordinator/config/derived.h"
#include "coordinator/config/rule_keys.h"

namespace diloco {

Policy MakePolicy(const RunConfig& config) {
  Policy policy;
  static_cast<RoundSettings&>(policy) = config.sync;
  policy.train_tokens = config.train.tokens;
  policy.batch_tokens = config.train.batch_tokens;
  policy.join_probe = config.join.probe;
  policy.wait_for = config.join.wait_for;
  policy.max_workers = config.join.max_workers;
  policy.lease = config.join.lease;
  policy.step = StepSpecOf(config);
  policy.outer_schedule = config.outer.schedule;
  // An adaptive rule's step does not follow the length of the updates.
  if (IsAdaptive(config)) {
    policy.outer_schedule.fade_momentum = false;
    if (policy.weighting == Weighting::kNormalised)
      policy.weighting = Weighting::kTokens;
  }
  policy.inner_lr = config.train.lr;
  constexpr double kMaxFineTuningRate = 2.5e-4;
  policy.fine_tunes = !config.StartsFromRandomWeights() &&
                      !config.model.HasOwnLoop() &&
                      config.train.lr * OuterGain(config) < kMaxFineTuningRate;
  // A Python loop has a schedule of its own.
  if (config.train.schedule == ScheduleShape::kWsd &&
      config.train.decay_share > 0 && !config.model.HasOwnLoop())
    policy.decay_from = 1 - config.train.decay_share;
  policy.screen_norm = config.screen.norm;
  policy.screen_replay = config.screen.replay;
  policy.screen_cosine = config.screen.cosine;
  policy.codec_up = config.sync.up;
  policy.guard_eval_rise = config.guard.eval_rise;
  policy.guard_norm_jump = config.guard.norm_jump;
  policy.files = config.data.files;
  policy.text = config.data.text != nullptr;
  policy.mixture = config.data.sources;
  policy.seq_len = config.train.seq_len;
  policy.whole_rounds = config.sync.whole_rounds();
  policy.guard_health = config.guard.health;
  policy.expected_workers = config.join.expected;
  policy.private_text_equalises =
      policy.text && FollowsSites(config, "sync.steps");
  policy.private_text_awaits = policy.text && config.sync.quorum == 0 &&
                               config.sync.quorum_share == 0 &&
                               FollowsSites(config, "sync.min_updates") &&
                               FollowsSites(config, "join.wait_for");
  policy.seed = config.seed;
  const RunConfig::Eval& eval = config.eval;
  const auto windows = [&](uint64_t ids) {
    return std::min(ids - 1, eval.tokens == 0 ? ids : eval.tokens) /
           config.train.seq_len;
  };
  if (eval.shard.has_value()) {
    policy.eval_text = Fingerprint(eval.shard->digest);
    if (eval.every > 0) policy.eval_windows = windows(eval.shard_ids);
  }
  for (const auto& [name, set] : eval.sets)
    policy.eval_sets.push_back({name, set.file, windows(set.ids)});
  if (eval.shard.has_value() || !eval.sets.empty())
    policy.eval_every = eval.every;
  policy.site_eval_every = eval.every;
  return policy;
}

RunSettings MakeRunSettings(const RunConfig& config, const Layout& layout) {
  RunSettings settings;
  static_cast<SyncSettings&>(settings) = config.sync;
  settings.run = config.run;
  settings.seed = config.seed;
  settings.model = config.model;
  settings.train = config.train;
  settings.whole_rounds = config.sync.whole_rounds();
  settings.codec_up = config.sync.up;
  settings.codec_down = config.sync.down;
  settings.error_feedback =
      config.sync.error_feedback == ErrorFeedback::kAuto
          ? TraitsOf(config.sync.up).error_feedback
          : config.sync.error_feedback == ErrorFeedback::kOn;
  settings.join_ramp_steps = config.join.ramp_steps;
  settings.join_probe = config.join.probe;
  settings.leased_data = config.data.leased;
  settings.document_end = config.data.masked ? config.data.eos_id : -1;
  settings.eval_format = config.eval.format;
  settings.tokenizers = config.data.tokenizers;
  settings.layout_digest = layout.ComputeDigest();
  return settings;
}

}  // namespace diloco
