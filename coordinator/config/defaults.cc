#include "coordinator/config/defaults.h"

#include <algorithm>

#include "absl/strings/str_format.h"
#include "common/base/logging.h"
#include "common/base/status_macros.h"
#include "coordinator/config/derived.h"
#include "coordinator/config/model_keys.h"
#include "coordinator/config/presets.h"
#include "coordinator/core/auto_interval.h"

namespace diloco {
namespace {

// Gives `key` the concatenation of `pieces`, if the key is open.
template <typename... Pieces>
void Choose(const RunFile& file, const char* key, const Pieces&... pieces) {
  if (!file.IsOpen(key) || !KeyApplies(file.config, key)) return;
  const std::string problem =
      file.table.AssignDefault(key, absl::StrCat(pieces...));
  if (!problem.empty())
    file.Error(key, "needs a value; its default " + problem);
}

void ChooseRounds(const RunFile& file, const RunSizes& sizes) {
  const RunConfig& config = file.config;
  if (sizes.min_interval > 0)
    Choose(file, "sync.min_interval", sizes.min_interval);
  // `auto` would give a long fine-tune another algorithm than its pilot, for no
  // clear gain (tests/experiments/studies.md).
  if (!config.StartsFromRandomWeights()) Choose(file, kFlattenKey, "false");
  if (config.SharesData()) {
    // Any site may train on any of the data, so none waits for a slower one.
    Choose(file, "sync.steps", "by_speed");
    Choose(file, "sync.weight", "normalised");
    return;
  }
  // Each site has its own data, which must count in every round.
  Choose(file, "join.wait_for", config.join.workers());
  if (config.sync.quorum == 0 && config.sync.quorum_share == 0)
    Choose(file, "sync.min_updates", config.join.wait_for);
}

// Returns a copy of `config` whose `auto` keys of the outer step have values.
RunConfig WithOuterStep(RunConfig config, const RunSizes& sizes) {
  // A fine-tune's values must suit the longest interval, which bears the least
  // momentum.
  if (config.sync.interval_auto && !config.StartsFromRandomWeights())
    config.sync.interval =
        LongestAutoInterval(static_cast<double>(sizes.steps));
  for (const char* key : {kFlattenKey, kOuterMomentumKey, kOuterLrKey}) {
    if (config.derived.contains(key))
      Derive(key, config.join.workers(), config);
  }
  return config;
}

// The inner rate is chosen for one outer step, so that step gets numbers where
// `auto` would follow the interval and the run's length. A new model gets the
// numbers that were published for Muon, with less momentum in a short run.
void ChooseOuterStep(const RunFile& file, const RunSizes& sizes) {
  const RunConfig& config = file.config;
  const bool is_new = config.StartsFromRandomWeights();
  if (config.outer.rule != "nesterov" ||
      TraitsOf(config.sync.up).error_decay != 1 ||
      (is_new && !config.train.optimizer->orthogonalizes))
    return;
  RunConfig::Outer outer = WithOuterStep(config, sizes).outer;
  if (is_new) {
    outer.lr = sizes.outer_lr;
    outer.momentum = std::min(outer.momentum, sizes.outer_momentum);
    // Momentum would work against the final decay of the rate. In a fine-tune,
    // the fade slightly raised the loss.
    Choose(file, "outer.schedule.fade_momentum", "true");
  }
  Choose(file, kOuterLrKey, outer.lr);
  Choose(file, kOuterMomentumKey, outer.momentum);
}

void ChooseInnerRate(const RunFile& file, const RunSizes& sizes) {
  constexpr char kKey[] = "train.optimizer.lr";
  RunConfig config = WithOuterStep(file.config, sizes);
  if (!config.StartsFromRandomWeights()) {
    // At the undivided rate, a fine-tune ends worse and forgets more than with
    // plain averaging (tests/experiments/studies.md).
    const double rate = sizes.rate / std::max(1.0, OuterGain(config));
    return Choose(file, kKey, absl::StrFormat("%.1e", rate));
  }
  const double rate = config.train.optimizer->orthogonalizes
                          ? sizes.rate
                          : sizes.boost * TrainSettings().lr;
  Choose(file, kKey, absl::StrFormat("%.1e", rate));
  if (sizes.boost == 1) return;
  // A boosted rate must not shrink the weights faster than the published one.
  config.train.lr = rate / sizes.boost;
  Derive(kWeightDecayKey, config.join.workers(), config);
  Choose(file, kWeightDecayKey,
         absl::StrFormat("%.2g", config.train.weight_decay / sizes.boost));
}

void ChooseOptimizers(const RunFile& file, const RunSizes& sizes) {
  const TrainSettings& train = file.config.train;
  // From random weights, Muon needs fewer tokens than AdamW.
  if (file.config.StartsFromRandomWeights())
    Choose(file, "train.optimizer.name", "muon");
  uint64_t warmup = sizes.warmup_tokens;
  if (train.schedule == ScheduleShape::kWsd) {
    const double before_decay =
        (1 - train.decay_share) * static_cast<double>(train.tokens);
    warmup = std::min(warmup, static_cast<uint64_t>(before_decay));
  }
  Choose(file, "train.schedule.warmup_tokens", warmup);
  ChooseOuterStep(file, sizes);
  ChooseInnerRate(file, sizes);
}

void ChooseRetention(const RunFile& file, const RunSizes& sizes) {
  const RunConfig& config = file.config;
  // A snapshot has the bytes of 15 updates in int4. It is spread so that it
  // adds at most half to the rounds' own writes.
  Choose(file, "state.image_every",
         2 * (14 / (uint64_t{config.join.workers()} + 1) + 1));
  // A store run has a snapshot of every round, so two would be too few.
  if (config.store.url.empty()) Choose(file, "keep.last", 2);
  // Up to nine models stay, besides the best and the newest.
  const uint64_t rounds = sizes.steps / config.sync.interval;
  Choose(file, "keep.every",
         std::clamp<uint64_t>(rounds / 9 + 1, config.state.image_every,
                              1'000'000'000),
         " rounds");
}

// An evaluation takes half the tokens of one worker's round, within bounds.
void ChooseValidation(const RunFile& file, const RunSizes& sizes) {
  const uint64_t half_a_round =
      file.config.sync.interval * sizes.batch_tokens / 2;
  Choose(
      file, "eval.tokens",
      std::max(4 * sizes.seq_len, std::min<uint64_t>(half_a_round, 256 << 10)));
}

}  // namespace

void ApplyDefaultTable(const FieldTable& table) {
  for (const auto& [key, value] : DefaultTable()) {
    const std::string problem = table.AssignDefault(key, value);
    DILOCO_CHECK(problem.empty()) << key << ": " << problem;
  }
}

absl::StatusOr<SizingInput> SizingInputOf(const RunConfig& config) {
  ASSIGN_OR_RETURN(const Layout layout,
                   BuildLayout(ModelTensors(config.model), 1));
  const int64_t active = config.model.transformers
                             ? config.model.transformers->active_parameters
                             : layout.parameters;
  return SizingInput{
      .parameters = static_cast<double>(active),
      .pretrained = !config.StartsFromRandomWeights(),
      .workers = config.join.workers(),
      .tokens = config.train.tokens,
      .seq_len = config.train.seq_len,
      .batch_tokens = config.train.batch_tokens,
      .idle_parameters = static_cast<double>(layout.parameters - active)};
}

bool FollowsSites(const RunConfig& config, const std::string& key) {
  return std::ranges::count(config.join.open_keys, key) > 0;
}

SettingValues RatesForWorkers(RunConfig config, uint32_t workers) {
  constexpr const char* kRates[] = {kOuterMomentumKey, kOuterLrKey, kRateKey};
  if (!RowOf(config.sync.preset).derives) return {};
  config.join.expected = workers;
  const absl::StatusOr<SizingInput> input = SizingInputOf(config);
  if (!input.ok()) return {};
  RunFileExtras extras;
  FieldTable table = RunFileTable(&config, &extras, ".");
  // A key counts as open unless it has a stored default.
  for (const Field& field : table.fields()) config.defaults[field.path];
  config.derived.erase(kFlattenKey);
  for (const char* key : kRates) {
    if (!FollowsSites(config, key)) continue;
    config.defaults.erase(key);
    if (std::string(key) != kRateKey) config.derived[key];
  }
  ResolveInterval(config);
  if (!config.model.HasOwnLoop()) {
    ConfigErrors ignored("");
    const RunFile file = {nullptr, config, extras, table, ignored};
    const RunSizes sizes = SizeRun(*input);
    ChooseOuterStep(file, sizes);
    ChooseInnerRate(file, sizes);
  }
  SettingValues values;
  for (const char* key : kRates) {
    if (config.derived.contains(key)) Derive(key, workers, config);
    if (FollowsSites(config, key)) values[key] = table.Find(key)->value.print();
  }
  return values;
}

void ChooseDefaults(const RunFile& file) {
  RunConfig& config = file.config;
  ResolveInterval(config);
  for (const char* key : kSiteKeys) {
    if (!file.table.IsSet(key) && KeyApplies(config, key))
      config.join.open_keys.emplace_back(key);
  }
  if (!file.errors.empty()) return;
  const absl::StatusOr<SizingInput> input = SizingInputOf(config);
  if (!input.ok()) return file.Error("model", input.status().message());
  const RunSizes sizes = SizeRun(*input);
  // The preset of a paper has that paper's rounds and optimisers.
  if (RowOf(config.sync.preset).derives) {
    ChooseRounds(file, sizes);
    ResolveInterval(config);
    if (!config.model.HasOwnLoop()) ChooseOptimizers(file, sizes);
  }
  // A device without bf16 uses fp32 by itself.
  if (sizes.needs_gpus) Choose(file, "train.precision", "bf16");
  ChooseRetention(file, sizes);
  ChooseValidation(file, sizes);
}

}  // namespace diloco
