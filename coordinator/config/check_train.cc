// Checks the sections `train`, `eval` and `export` of a run file.
#include "absl/strings/str_cat.h"
#include "coordinator/config/eval_sets.h"
#include "coordinator/config/eval_shard.h"
#include "coordinator/config/section_checks.h"

namespace diloco {

void ResolveSteps(const RunFile& file) {
  RunConfig& config = file.config;
  const uint64_t per_step = config.train.batch_tokens * config.join.workers();
  const auto resolve = [&](const char* key, uint64_t& length) {
    if (per_step > 0 && length > kMaxTokens / per_step)
      return file.Error(key, absl::StrCat(length, " steps are more than ",
                                          kMaxTokens, " tokens"));
    length *= per_step;
  };
  if (config.in_steps.tokens) resolve("train.tokens", config.train.tokens);
  if (config.in_steps.warmup)
    resolve("train.schedule.warmup_tokens", config.train.warmup_tokens);
}

void CheckTrain(const RunFile& file) {
  constexpr double kRateFromScratch = 1e-3;
  const TrainSettings& train = file.config.train;
  if (train.tokens == 0 || train.seq_len == 0 || train.batch_tokens == 0) {
    return;
  }
  if (train.batch_tokens % train.seq_len != 0) {
    file.Error(
        "train.batch_tokens",
        absl::StrCat(train.batch_tokens, " is not a multiple of data.seq_len ",
                     train.seq_len));
  }
  if (train.tokens < train.batch_tokens) {
    file.Error("train.tokens", absl::StrCat(train.tokens,
                                            " is less than one step "
                                            "(train.batch_tokens ",
                                            train.batch_tokens, ")"));
  }
  if (train.warmup_tokens > train.tokens) {
    file.Error("train.schedule.warmup_tokens",
               absl::StrCat(train.warmup_tokens, " is more than train.tokens ",
                            train.tokens));
  } else if (train.schedule == ScheduleShape::kWsd &&
             static_cast<double>(train.warmup_tokens) >
                 (1 - train.decay_share) * static_cast<double>(train.tokens)) {
    file.Error("train.schedule",
               "warm-up and decay together are longer than the run: lower "
               "warmup_tokens or decay_share");
  }
  if (!file.config.StartsFromRandomWeights() &&
      !file.config.model.HasOwnLoop() && train.optimizer->orthogonalizes &&
      train.lr >= kRateFromScratch) {
    file.Warn("train.optimizer",
              absl::StrCat(train.optimizer->name, " at ", train.lr,
                           " suits random weights, and can undo what a "
                           "pretrained model has learnt; to fine-tune, try "
                           "{name: adamw, lr: 2.0e-4}; to pretrain, use config "
                           "init --from-scratch"));
  }
  if (train.schedule != ScheduleShape::kWsd &&
      file.table.IsSet("train.schedule.decay_share")) {
    file.Warn("train.schedule.decay_share",
              "set, but only the shape wsd uses it");
  }
}

void CheckExports(const RunFile& file) {
  if (file.config.exports.every != 0) return;
  for (const char* key : {"export.keep", "export.dir", "export.dtype",
                          "export.on_export", "export.time_limit"}) {
    if (!file.table.IsSet(key)) continue;
    file.Warn(key, "set, but nothing is exported without export.every");
  }
}

void CheckNotify(const RunFile& file) {
  const std::string& url = file.config.notify_url;
  if (url.empty() || url.starts_with('$') || url.starts_with("https://") ||
      url.starts_with("http://"))
    return;
  file.Error(
      "notify.url",
      "must start with https:// or http://, or be a variable such as $HOOK");
}

// The ids of the shard, checked; an error stands in the list otherwise.
void CheckEval(const RunFile& file) {
  const std::string& path = file.extras.eval_shard;
  if (path.empty() && file.config.eval.sets.empty() &&
      file.config.data.texts.empty() && file.config.eval.texts.empty()) {
    // eval.every and eval.tokens also apply to the sites' private text.
    for (const char* key : {"eval.dtype", "guard.eval_rise"}) {
      // A Python loop reports a validation loss of its own.
      if (file.table.IsSet(key) && !file.config.model.HasOwnLoop()) {
        file.Warn(key, "set, but nothing is evaluated without eval.shard");
      }
    }
    return;
  }
  if (!path.empty()) {
    const absl::StatusOr<EvalShard> shard =
        ReadEvalShard(file.fs, path, file.config);
    if (!shard.ok()) {
      file.Error("eval.shard", shard.status().message());
      return;
    }
    file.config.eval = shard->eval;
    if (!shard->warning.empty()) {
      file.Warn("eval.shard", shard->warning);
    }
  }
  CheckEvalSets(file);
  CheckEvalTokens(file);
}

void CheckEvalTokens(const RunFile& file) {
  const RunConfig& config = file.config;
  if (config.eval.tokens != 0 && config.eval.tokens < config.train.seq_len) {
    file.Error("eval.tokens", absl::StrCat(config.eval.tokens,
                                           " is less than one sequence of ",
                                           config.train.seq_len));
  }
}

}  // namespace diloco
