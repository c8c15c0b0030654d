// Checks the sections `sync`, `outer` and `join` of a run file.
#include <algorithm>

#include "absl/strings/str_cat.h"
#include "coordinator/aggregate/merge_rules.h"
#include "coordinator/config/derived.h"
#include "coordinator/config/model_keys.h"
#include "coordinator/config/presets.h"
#include "coordinator/config/rule_keys.h"
#include "coordinator/config/section_checks.h"
#include "coordinator/config/sync_advice.h"
#include "coordinator/core/overlap.h"

namespace diloco {
namespace {

// Versions the run will publish with the workers it waits for.
uint64_t OuterSteps(const RunFile& file) {
  return OuterStepsOf(file.config, file.config.join.workers());
}

void CheckFragments(const RunFile& file) {
  const RunConfig& config = file.config;
  const Fragmentation& fragments = config.sync.fragments;
  const bool by_names = fragments.pattern == FragmentPattern::kNames;
  if (by_names == fragments.names.empty()) {
    file.Error("sync.fragment_names",
               by_names ? "required with sync.pattern names: a list of tensor "
                          "names, with *, for each fragment"
                        : absl::StrCat("set, but sync.pattern is ",
                                       FragmentPatternName(fragments.pattern),
                                       ": expected names"));
    return;
  }
  // A model that is not good has its own errors in the list.
  if (ValidateModel(config.model).ok()) {
    const absl::Status laid_out = ModelLayout(config.model, fragments).status();
    if (!laid_out.ok()) {
      file.Error(by_names ? "sync.fragment_names" : "sync.fragments",
                 laid_out.message());
      return;
    }
  }
  const RunConfig::Sync& sync = config.sync;
  const bool first = sync.rounds_first > 0 && sync.interval_first > 0 &&
                     sync.interval_first < sync.interval;
  const uint32_t least = first ? sync.interval_first : sync.interval;
  const char* const key = first ? "sync.interval_first" : "sync.interval";
  if (sync.stagger && fragments.count > least) {
    file.Error(
        "sync.fragments",
        absl::StrCat(fragments.count, " fragments with ", key, " ", least,
                     ": each fragment needs its own step of the interval; "
                     "expected at most ",
                     least));
  }
  if (sync.overlap >= least) {
    file.Error("sync.overlap",
               absl::StrCat(sync.overlap, " with ", key, " ", least,
                            ": a result is merged before the next update is "
                            "taken; expected 0 to ",
                            least - 1));
  }
}

// The streaming presets hide their syncs in their own way, which `auto` keeps.
void ResolveOverlap(const RunFile& file) {
  RunConfig::Sync& sync = file.config.sync;
  if (!sync.overlap_auto && sync.overlap_share == 0) return;
  sync.overlap = 0;
  if (MayLeaseOverlap(sync)) return;
  constexpr char kNeeds[] =
      " needs sync.merge exact, sync.mix 0, and one fragment or the pipelined "
      "ones of sync.transfer fast";
  if (!sync.overlap_auto) {
    return file.Error("sync.overlap", absl::StrCat("a percentage", kNeeds,
                                                   "; give a number of steps"));
  }
  sync.overlap = RowOf(sync.preset).overlap;
  if (sync.overlap == 0 && file.table.IsSet("sync.overlap"))
    file.Warn("sync.overlap",
              absl::StrCat("has no effect, since auto", kNeeds));
}

void CheckShortRun(const RunFile& file) {
  const RunConfig& config = file.config;
  const uint64_t enough = StepsForHighMomentum(config.join.workers());
  // An adaptive rule's momentum is an average, which does not build up.
  if (OuterSteps(file) >= enough || IsAdaptive(config)) return;
  const auto warn = [&](const char* key, double value, double advised) {
    file.Warn(
        absl::StrCat("outer.", key),
        absl::StrCat(key, " ", value, " in a run of about ", OuterSteps(file),
                     " outer steps is likely too high; with ",
                     WorkersKey(config.join), " ", config.join.workers(),
                     ", use ", advised, " below ", enough));
  };
  if (config.outer.momentum >= 0.9 &&
      !config.derived.contains(kOuterMomentumKey))
    warn("momentum", config.outer.momentum, 0.5);
  if (config.sync.preset == Preset::kSparse &&
      !config.derived.contains(kOuterLrKey) &&
      config.outer.lr > kShortSparseRate) {
    warn("lr", config.outer.lr, kShortSparseRate);
  }
}

void CheckOuterSchedule(const RunFile& file) {
  const OuterSchedule& schedule = file.config.outer.schedule;
  if (schedule.shape != OuterShape::kConstant) {
    if (schedule.decay_rounds == 0) {
      file.Error("outer.schedule.decay_rounds",
                 "required with the shape linear or cosine: expected 1 or more "
                 "rounds");
    }
    return;
  }
  for (const char* key :
       {"outer.schedule.decay_rounds", "outer.schedule.min_lr"}) {
    if (file.table.IsSet(key)) {
      file.Warn(key, "set, but the shape constant has no decay");
    }
  }
}

void CheckRules(const RunFile& file) {
  RunConfig& config = file.config;
  for (const std::string& key : UnusedRuleParams(config)) {
    if (!file.table.IsSet(key)) continue;
    file.Warn(key, absl::StrCat("set, but neither sync.merge_rule ",
                                config.sync.merge_rule, " nor outer.rule ",
                                config.outer.rule, " uses it"));
  }
  if (FindRule(MergeRules(), config.sync.merge_rule)->needs_dense_updates &&
      TraitsOf(config.sync.up).error_decay != 1) {
    file.Error("sync.merge_rule",
               absl::StrCat(config.sync.merge_rule,
                            " would discard most of what sync.up ",
                            CodecName(config.sync.up),
                            " sends; use norm_clipped, or a dense codec"));
  }
  if (config.sync.flatten && TraitsOf(config.sync.up).error_decay != 1) {
    file.Error(
        "sync.up",
        absl::StrCat(CodecName(config.sync.up),
                     " sends only the largest values, but sync.flatten makes "
                     "updates dense; use int4, or sync.preset sparse"));
  }
  if (config.outer.rule == "sgd") {
    if (!file.table.IsSet("outer.momentum")) config.outer.momentum = 0;
    if (config.outer.momentum != 0) {
      file.Error("outer.momentum",
                 "the rule sgd has no momentum: set it to 0, or "
                 "outer.rule to nesterov");
    }
  }
  // A rule that divides by the update's size moves each weight by up to `lr`,
  // or by lr / eps times a small update.
  const StepSpec step = StepSpecOf(config);
  if (const auto eps = step.params.find("outer.eps");
      eps != step.params.end() && step.lr > 0.05 &&
      step.lr > 30 * eps->second) {
    file.Warn("outer.lr",
              absl::StrCat(step.lr, " is likely too high: ", step.optimizer,
                           " can move every weight by that much in a round. "
                           "Use about 0.01, or raise outer.eps"));
  }
}

// What the file leaves open follows from the model and from other keys.
void ResolveFragments(const RunFile& file) {
  RunConfig::Sync& sync = file.config.sync;
  Fragmentation& fragments = sync.fragments;
  if (file.IsOpen("sync.fragments")) {
    if (!fragments.names.empty()) {
      fragments.count = static_cast<uint32_t>(fragments.names.size());
    } else {
      fragments.count = DefaultFragments(file.config);
    }
  }
  if (!file.IsOpen("sync.pattern")) return;
  // Only `balanced` fits every model.
  const FragmentPattern published =
      file.config.model.named_tensors || !sync.stagger
          ? FragmentPattern::kBalanced
          : RowOf(sync.preset).pattern;
  // InheritOrderOfParts may have set the pattern.
  const FragmentPattern inherited = fragments.pattern;
  fragments.pattern = !fragments.names.empty() ? FragmentPattern::kNames
                      : fragments.count == 1   ? FragmentPattern::kWhole
                      : published == FragmentPattern::kWhole
                          ? FragmentPattern::kStrided
                          : published;
  if (fragments.pattern != FragmentPattern::kBalanced ||
      inherited == FragmentPattern::kBalanced)
    return;
  if (inherited == FragmentPattern::kAscending || sync.whole_rounds())
    fragments.pattern = FragmentPattern::kAscending;
}

// The downlink is multiplied by the number of workers.
void ResolveDown(const RunFile& file) {
  if (!file.IsOpen("sync.down") || !file.errors.empty()) return;
  if (file.config.sync.down != Codec::kFp32) return;  // The preset's.
  const absl::StatusOr<Layout> layout =
      BuildLayout(ModelTensors(file.config.model), 1);
  if (layout.ok() && layout->parameters >= kLargeModel) {
    file.config.sync.down = Codec::kFp16;
  }
}

// Gives the buffers a fragment of their own, where the file leaves that open.
void SetBuffersApart(const RunFile& file) {
  Fragmentation fragments = file.config.sync.fragments;
  if (!file.IsOpen("sync.pattern") || !fragments.names.empty()) return;
  if (file.IsOpen("sync.fragments") && !file.config.sync.stagger)
    fragments.count = std::max(2U, fragments.count);
  fragments.pattern = FragmentPattern::kBuffersApart;
  if (ModelLayout(file.config.model, fragments).ok())
    file.config.sync.fragments = fragments;
}

void CheckBuffers(const RunFile& file) {
  const RunConfig::Sync& sync = file.config.sync;
  if (RoundsBuffers(file.config) &&
      (sync.up != Codec::kFp32 || sync.down != Codec::kFp32)) {
    file.Warn("sync.up",
              "the model has buffers, and rounding can make a running variance "
              "negative; use fp32 for sync.up and sync.down, or in a new run "
              "sync.transfer fast without sync.pattern");
  }
  if (HasBuffers(file.config.model) && KeepsOldBase(sync.late)) {
    file.Warn("sync.late",
              "the model has buffers, and an update from an older version can "
              "make a running variance negative; use carry");
  }
}

}  // namespace

void ResolveTransfer(const RunFile& file) {
  RunConfig::Sync& sync = file.config.sync;
  // The streaming presets hide their transfers by staggering them.
  if (sync.fast_transfer && file.IsOpen("sync.stagger"))
    sync.stagger = RowOf(sync.preset).fragments != 1;
  ResolveFragments(file);
  if (HasBuffers(file.config.model)) SetBuffersApart(file);
  if (sync.fast_transfer) {
    const auto [up, down] = FastCodecs(file.config);
    if (file.IsOpen("sync.up")) sync.up = up;
    if (file.IsOpen("sync.down")) sync.down = down;
  }
  ResolveDown(file);
  for (const auto& [key, codec] :
       {std::pair("sync.up", &sync.up), std::pair("sync.down", &sync.down)}) {
    if (RoundsBuffers(file.config) && *codec == Codec::kFp16 &&
        sync.error_feedback != ErrorFeedback::kOn && file.IsOpen(key))
      *codec = Codec::kFp32;
  }
  // Most versions of such a run are from the middle of a sync.
  RunConfig::Exports& exports = file.config.exports;
  exports.in_rounds |= sync.whole_rounds() && exports.every > 0;
  CheckBuffers(file);
}

void CheckSync(const RunFile& file) {
  RunConfig& config = file.config;
  ResolveOverlap(file);
  if (config.sync.interval_auto && LargestOverlap(config.sync) == 0 &&
      file.table.IsSet("sync.interval")) {
    file.Warn("sync.interval",
              absl::StrCat("auto stays at ", config.sync.interval,
                           ", since it grows only where sync.overlap auto "
                           "hides a whole sync; give a number"));
  }
  CheckFragments(file);
  if (!config.sync.stagger && config.sync.fragments.count == 1 &&
      !config.sync.fast_transfer) {
    file.Warn("sync.stagger", "has no effect with one fragment");
  }
  if (const auto risk = SparseInstability(config)) {
    file.Warn(risk->key, risk->text);
  }
  if ((config.sync.interval_first == 0) != (config.sync.rounds_first == 0)) {
    file.Error(
        config.sync.interval_first == 0 ? "sync.rounds_first"
                                        : "sync.interval_first",
        "interval_first and rounds_first go together: set both or neither");
  }
  if (config.sync.error_feedback == ErrorFeedback::kOn &&
      config.sync.up == Codec::kFp32) {
    file.Error("sync.error_feedback",
               "sync.up fp32 loses nothing: expected auto or off");
  }
  if (config.sync.stochastic_rounding && !TraitsOf(config.sync.up).stochastic) {
    file.Error("sync.rounding",
               absl::StrCat("sync.up ", CodecName(config.sync.up),
                            " always rounds to nearest: expected nearest, or "
                            "sync.up int8 or e3m0"));
  }
  if (config.join.wait_for > config.join.workers()) {
    file.Error("join.wait_for", absl::StrCat(config.join.wait_for,
                                             " is more than join.expected ",
                                             config.join.expected));
  }
  if (config.join.workers() > config.join.max_workers) {
    file.Error(
        WorkersKey(config.join),
        absl::StrCat(config.join.workers(), " is more than join.max_workers ",
                     config.join.max_workers));
  } else if (config.sync.min_updates > config.join.max_workers) {
    file.Error(
        "sync.min_updates",
        absl::StrCat(config.sync.min_updates, " is more than join.max_workers ",
                     config.join.max_workers));
  }
  CheckOuterSchedule(file);
  if (config.sync.quorum > config.join.max_workers) {
    file.Error(
        "sync.quorum",
        absl::StrCat(config.sync.quorum, " is more than join.max_workers ",
                     config.join.max_workers, ": expected 1 to ",
                     config.join.max_workers, ", or all"));
  }
  if (config.sync.quorum == 0 && config.sync.quorum_share == 0 &&
      file.table.IsSet("sync.grace")) {
    file.Warn("sync.grace", "set, but sync.quorum all waits for every worker");
  }
  for (const SyncAdvice& advice :
       AdviceOn(config.sync, config.join.workers(), WorkersKey(config.join))) {
    // On shared data, no worker has data of its own.
    if (advice.key == std::string("sync.steps") && config.SharesData())
      continue;
    file.Warn(advice.key, advice.text);
  }
  if (config.sync.late != LatePolicy::kDiscount &&
      file.table.IsSet("sync.discount")) {
    file.Warn("sync.discount", "set, but only sync.late discount uses it");
  }
  CheckRules(file);
  if (file.errors.empty()) CheckShortRun(file);
}

}  // namespace diloco
