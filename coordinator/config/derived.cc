#include "coordinator/config/derived.h"

#include <algorithm>
#include <cmath>

#include "absl/strings/numbers.h"
#include "absl/strings/str_format.h"
#include "common/model/model_config.h"
#include "coordinator/aggregate/outer_rules.h"
#include "coordinator/config/model_keys.h"
#include "coordinator/config/presets.h"
#include "coordinator/config/stored_defaults.h"
#include "coordinator/core/auto_interval.h"

namespace diloco {

namespace {

// Rounding keeps the values readable, and the same with every maths library.
double TwoDigits(double value) {
  double rounded = value;
  return absl::SimpleAtod(absl::StrFormat("%.2g", value), &rounded) ? rounded
                                                                    : value;
}

// Momentum averages the updates of several rounds. That pays where a run has
// many rounds, and where many workers make each update precise.
double DerivedMomentum(uint32_t workers, uint64_t steps) {
  const double rounds_averaged =
      std::sqrt(static_cast<double>(steps) * std::min(workers, 16u) / 22);
  return TwoDigits(
      1 - 1 / std::clamp(rounds_averaged, 1.0, std::min(10.0, workers + 2.0)));
}

// The mean of more workers has less noise, and bears a longer step. From about
// 1.35 on, Nesterov momentum overshoots wherever the inner steps converge.
double DerivedRate(const RunConfig& config, uint32_t workers) {
  if (config.outer.rule == "sgd") return 1;
  return TwoDigits((config.sync.flatten ? 0.9 : 0.8) +
                   0.1 * std::log2(std::min(workers, 8u)));
}

std::string DeriveOuter(const std::string& key, uint32_t workers,
                        RunConfig& config) {
  RunConfig::Outer& outer = config.outer;
  const bool rate = key == kOuterLrKey;
  double& value = rate ? outer.lr : outer.momentum;
  if (IsAdaptive(config)) {
    value = rate ? FindRule(OuterRules(), outer.rule)->lr
                 : RunConfig().outer.momentum;
    return "the default of " + outer.rule;
  }
  const uint64_t steps = OuterStepsOf(config, workers);
  const double momentum = DerivedMomentum(workers, steps);
  const bool sparse = TraitsOf(config.sync.up).error_decay != 1;
  if (!rate) {
    const bool none =
        outer.rule == "sgd" || (sparse && config.derived.contains(kOuterLrKey));
    value = none ? 0 : momentum;
  } else if (sparse) {
    // The residual takes the place of momentum.
    value = TwoDigits(1 / (1 - momentum));
  } else {
    value = DerivedRate(config, workers);
  }
  return absl::StrFormat("for %d worker%s and %d whole rounds", workers,
                         workers == 1 ? "" : "s", steps);
}

// The second moment remembers as many tokens as 0.95 does in a usual batch.
std::string DeriveBeta2(TrainSettings& train) {
  constexpr double kUsualBatch = 500'000;
  const double beta2 =
      std::pow(0.95, static_cast<double>(train.batch_tokens) / kUsualBatch);
  train.beta2 = std::round(1000 * std::clamp(beta2, 0.95, 0.999)) / 1000;
  return absl::StrFormat("for %d tokens a step", train.batch_tokens);
}

// Rate x decay x steps is how often the weights are renewed during a run, and
// the outer step multiplies it.
std::string DeriveWeightDecay(uint32_t workers, RunConfig& config) {
  constexpr double kRenewals = 5;
  TrainSettings& train = config.train;
  const uint64_t steps =
      std::max<uint64_t>(1, train.tokens / train.batch_tokens / workers);
  const double gain = OuterGain(config);
  const double most = TrainSettings().weight_decay;
  train.weight_decay = TwoDigits(std::min(
      most, kRenewals / (train.lr * gain * static_cast<double>(steps))));
  return absl::StrFormat(
      "for %d inner steps at rate %g, which the outer step multiplies by "
      "%.2g%s",
      steps, train.lr, gain,
      train.weight_decay == most ? "; the upper limit" : "");
}

// Returns the most singular values that any matrix of the model has.
int64_t WidthOf(const ModelConfig& model) {
  int64_t width = 1;
  for (const TensorDecl& tensor : ModelTensors(model)) {
    if (tensor.tensor_class != TensorClass::kMatrix || tensor.shape.size() != 2)
      continue;
    width = std::max(width, std::min(tensor.shape[0], tensor.shape[1]));
  }
  return width;
}

// Flattening spreads an update's norm over all n singular values, which shrinks
// the leading ones by up to sqrt(n). Progress in their directions then takes
// that many times as many rounds. A fine-tune consists mostly of such progress,
// while a run from random weights soon needs the other directions too.
uint64_t StepsForFlattening(const RunConfig& config) {
  const double multiple = config.StartsFromRandomWeights() ? 1 : 5;
  return static_cast<uint64_t>(std::ceil(
      multiple * std::sqrt(static_cast<double>(WidthOf(config.model)))));
}

uint32_t LongestIntervalOf(const RunConfig& config, uint32_t workers) {
  return LongestAutoInterval(static_cast<double>(config.train.tokens) /
                             static_cast<double>(std::max<uint64_t>(
                                 1, config.train.batch_tokens * workers)));
}

std::string DeriveFlatten(uint32_t workers, RunConfig& config) {
  if (config.train.optimizer->orthogonalizes) {
    config.sync.flatten = false;
    return absl::StrCat("the steps of ", config.train.optimizer->name,
                        " are flat already");
  }
  // Flattening is fixed for the run, so it must suit any interval of `auto`.
  RunConfig longest = config;
  if (config.sync.interval_auto)
    longest.sync.interval = LongestIntervalOf(config, workers);
  const uint64_t steps = OuterStepsOf(longest, workers);
  const uint64_t enough = StepsForFlattening(config);
  config.sync.flatten = steps >= enough;
  return absl::StrFormat(
      "for %d whole rounds%s; this model needs %d", steps,
      config.sync.interval_auto ? " at the longest interval" : "", enough);
}

void WarnOfShortFlattenedRun(const RunFile& file) {
  const RunConfig& config = file.config;
  if (!config.sync.flatten || config.derived.contains(kFlattenKey)) return;
  const uint64_t steps = OuterStepsOf(config, config.join.workers());
  const uint64_t enough = StepsForFlattening(config);
  if (steps >= enough) return;
  file.Warn(kFlattenKey,
            absl::StrFormat("true in a run of about %d outer steps can end "
                            "worse than training alone; with this model, use "
                            "auto or false below %d",
                            steps, enough));
}

// A length in steps also follows keys that seem to have nothing to do with it.
void WarnOfMovedSteps(const RunFile& file, const SettingValues& began) {
  for (const auto& [key, in_steps] :
       {std::pair("train.tokens", file.config.in_steps.tokens),
        {"train.schedule.warmup_tokens", file.config.in_steps.warmup}}) {
    const std::string today = file.table.Find(key)->value.print();
    if (!in_steps || !began.contains(key) || began.at(key) == today) continue;
    file.Warn(key,
              absl::StrCat("these steps are ", today,
                           " tokens, but the run began with ", began.at(key),
                           ". Steps follow train.batch_tokens and "
                           "join.expected (or join.wait_for), so give "
                           "the length in tokens if you change those"));
  }
}

}  // namespace

Value OrDerived(Value value, const char* key, RunConfig* config) {
  value.expected += ", or auto";
  value.read = [key, config,
                read = std::move(value.read)](const Node& node) -> std::string {
    if (node.kind == Node::Kind::kScalar && node.text == "auto") {
      config->derived[key].clear();
      return "";
    }
    config->derived.erase(key);
    return read(node);
  };
  return value;
}

void ResolveInterval(RunConfig& config) {
  RunConfig::Sync& sync = config.sync;
  const uint32_t usual = config.StartsFromRandomWeights() ? 25 : 30;
  sync.interval_start =
      std::min(LongestIntervalOf(config, config.join.workers()),
               sync.min_interval > 0 ? sync.min_interval : usual);
  if (sync.interval_is_start) sync.interval = sync.interval_start;
}

uint64_t OuterStepsOf(const RunConfig& config, uint32_t workers) {
  const uint64_t per_step = config.train.batch_tokens * workers;
  if (per_step == 0) return 0;
  const uint64_t steps = config.train.tokens / per_step;
  const uint64_t first =
      uint64_t{config.sync.rounds_first} * config.sync.interval_first;
  if (steps <= first) return steps / std::max(1u, config.sync.interval_first);
  return config.sync.rounds_first + (steps - first) / config.sync.interval;
}

bool IsAdaptive(const RunConfig& config) {
  return FindRule(OuterRules(), config.outer.rule)->step != nullptr;
}

double OuterGain(const RunConfig& config) {
  return IsAdaptive(config) ? 1 : config.outer.lr / (1 - config.outer.momentum);
}

void Derive(const std::string& key, uint32_t workers, RunConfig& config) {
  config.derived[key] = key == kFlattenKey ? DeriveFlatten(workers, config)
                        : key == kBetasKey ? DeriveBeta2(config.train)
                        : key == kWeightDecayKey
                            ? DeriveWeightDecay(workers, config)
                            : DeriveOuter(key, workers, config);
}

void ResolveDerived(const RunFile& file, const std::string& state_dir) {
  RunConfig& config = file.config;
  std::erase_if(config.derived, [&](const auto& entry) {
    return !KeyApplies(config, entry.first);
  });
  if (!file.errors.empty()) return;
  // A file that has taken no stored defaults is not that of the run there.
  const SettingValues began = config.defaults.empty()
                                  ? SettingValues()
                                  : SettingsAtStart(file.fs, state_dir);
  for (const std::string key : kDerivedKeys) {
    if (!config.derived.contains(key)) continue;
    Derive(key, config.join.workers(), config);
    const std::string today = file.table.Find(key)->value.print();
    if (!began.contains(key) || began.at(key) == today ||
        !file.table.AssignDefault(key, began.at(key)).empty())
      continue;
    config.derived[key] = "as when the run began";
    if (!key.starts_with("outer.")) continue;
    file.Warn(key,
              absl::StrFormat("auto stands for %s, as when the run began; "
                              "for today's %s, run `dilococtl set %s auto`",
                              began.at(key), today, key));
  }
  config.sync.flatten_by_role =
      config.sync.flatten && config.model.named_tensors &&
      (began.empty() || began.contains(kFlattenRuleKey));
  WarnOfShortFlattenedRun(file);
  WarnOfMovedSteps(file, began);
  if (!file.table.IsSet("join.wait_for") && config.join.expected == 0 &&
      (RowOf(config.sync.preset).derives ||
       config.derived.contains(kOuterMomentumKey))) {
    file.Warn(
        "join.expected",
        "is not set, so the run begins with the rates for one worker, and "
        "changes them as more join; set it to have them from the start");
  }
}

}  // namespace diloco
