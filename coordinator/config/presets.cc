#include "coordinator/config/presets.h"

#include <algorithm>

#include "absl/strings/str_cat.h"
#include "absl/strings/str_join.h"
#include "common/base/logging.h"
#include "coordinator/config/defaults.h"
#include "coordinator/config/derived.h"
#include "coordinator/config/model_keys.h"

namespace diloco {
namespace {

constexpr PresetRow kPresets[] = {
    {.preset = Preset::kDiloco,
     .name = "diloco",
     .source = "DiLoCo, arXiv 2311.08105",
     .published = "150 M parameters, 8 workers, H 500: perplexity 15.02, one "
                  "worker 16.23, synchronous with 8 times the batch 15.30"},
    {.preset = Preset::kFedavg,
     .name = "fedavg",
     .rule = "sgd",
     .outer_lr = 1,
     .outer_momentum = 0,
     .source = "FedAvg, the case of outer SGD in arXiv 2311.08105",
     .published = "worse than Nesterov in long runs; the safe choice in short "
                  "ones"},
    {.preset = Preset::kStreaming,
     .name = "streaming",
     .fragments = 0,
     .pattern = FragmentPattern::kStrided,
     .overlap = 2,
     .mix = 0.5,
     .outer_lr = 0.4,
     .up = Codec::kE3m0,
     .source = "Streaming DiLoCo, arXiv 2501.18512",
     .published = "1 B parameters, 2 workers, H 100: loss 2.50, synchronous "
                  "2.49; 1.10 TB moved where that moves 441 TB"},
    {.preset = Preset::kDecoupled,
     .name = "decoupled",
     .interval = 24,
     .fragments = 24,
     .pattern = FragmentPattern::kBalanced,
     .overlap = 2,
     .merge = MergeMode::kSlip,
     .quorum = 1,
     .merge_rule = "radial_directional",
     .up = Codec::kBf16,
     .source = "Decoupled DiLoCo, arXiv 2604.21428",
     .published = "5 B parameters, 1 T tokens, failures on: 69.8 on text "
                  "tasks, data parallel 70.1; learners that differ by 18 % in "
                  "speed all stay at work, quorum 1 with grace"},
    {.preset = Preset::kSparse,
     .name = "sparse",
     .interval = 30,
     .rule = "sgd",
     .outer_lr = 7,  // As Nesterov at 0.7 and 0.9 amplifies a steady update.
     .outer_momentum = 0,
     .up = Codec::kTopk2,
     .down = Codec::kTopk4,
     .down_decay = 0.2,
     .source = "SparseLoCo, arXiv 2508.15706",
     .published = "1 to 3 % of the values at 2 bits each reach a lower loss "
                  "than dense DiLoCo"},
    {.preset = Preset::kSpectral,
     .name = "spectral",
     .flatten = true,
     .coupled_head = true,
     .derives = true,
     .adapts = true,
     .source = "after IsoLoCo, arXiv 2607.03011",
     .published = "flattening the mean update lowers DiLoCo's loss"},
    {.preset = Preset::kSpectralStreaming,
     .name = "spectral_streaming",
     .fragments = 0,
     .pattern = FragmentPattern::kStrided,
     .overlap = 2,
     .up = Codec::kE3m0,
     .flatten = true,
     .coupled_head = true,
     .derives = true,
     .source = "spectral with the fragments, overlap and codec of streaming",
     .published = "transfers run beside training"},
    {.preset = Preset::kSpectralDecoupled,
     .name = "spectral_decoupled",
     .interval = 24,
     .fragments = 24,
     .pattern = FragmentPattern::kBalanced,
     .overlap = 2,
     .merge = MergeMode::kSlip,
     .quorum = 1,
     .up = Codec::kBf16,
     .flatten = true,
     .coupled_head = true,
     .derives = true,
     .source = "spectral with the rounds and codec of decoupled",
     .published = "workers wait neither for transfers nor for each other"},
};

std::string Text(MergeMode merge) {
  return merge == MergeMode::kExact ? "exact" : "slip";
}

}  // namespace

std::string UplinkText(const RunConfig& config) {
  return config.sync.up_auto ? "auto" : CodecName(config.sync.up);
}

std::string QuorumText(uint32_t count, double share) {
  if (share > 0) return absl::StrCat(share * 100, "%");
  return count == 0 ? "all" : absl::StrCat(count);
}

absl::Span<const PresetRow> AllPresets() { return kPresets; }

const PresetRow& RowOf(Preset preset) {
  const auto* const row =
      std::find_if(std::begin(kPresets), std::end(kPresets),
                   [&](const PresetRow& of) { return of.preset == preset; });
  DILOCO_CHECK(row != std::end(kPresets)) << "a preset without a row";
  return *row;
}

void ApplyPreset(Preset preset, RunConfig* config) {
  const PresetRow& row = RowOf(preset);
  RunConfig::Sync& sync = config->sync;
  sync.preset = preset;
  sync.interval = row.interval;
  sync.overlap = row.overlap;
  sync.fast_transfer = sync.overlap_auto = row.adapts;
  sync.interval_auto = sync.interval_is_start = row.adapts;
  sync.merge = row.merge;
  sync.mix = row.mix;
  sync.quorum = row.quorum;
  sync.merge_rule = row.merge_rule;
  sync.up = row.up;
  sync.down = row.down;
  sync.flatten = row.flatten;
  config->train.coupled_head = row.coupled_head;
  if (row.derives) {
    for (const char* key : kDerivedKeys) config->derived[key];
  }
  config->outer.rule = row.rule;
  config->outer.lr = row.outer_lr;
  config->outer.momentum = row.outer_momentum;
}

uint32_t FragmentsOf(const PresetRow& row, int64_t layers) {
  if (row.fragments > 0) return row.fragments;
  return static_cast<uint32_t>(std::max<int64_t>(2, (layers + 2) / 3));
}

std::string OverlapText(const RunConfig::Sync& sync) {
  if (sync.overlap_share > 0)
    return absl::StrCat(100 * sync.overlap_share, "%");
  return sync.overlap_auto && sync.overlap == 0 ? "auto"
                                                : absl::StrCat(sync.overlap);
}

std::vector<PresetKey> PresetKeys(const RunConfig& config) {
  const RunConfig::Sync& sync = config.sync;
  const PresetRow& row = RowOf(sync.preset);
  const auto number = [](auto value) { return absl::StrCat(value); };
  // The default of a preset that derives may be a number, and is `auto` here.
  const auto is_auto = [&](const char* key) {
    return config.derived.contains(key) ||
           (row.derives && FollowsSites(config, key));
  };
  const auto outer = [&](const char* key, double preset, double file) {
    return PresetKey{key, row.derives ? "auto" : number(preset),
                     is_auto(key) ? "auto" : number(file)};
  };
  const bool pipelines = row.adapts && sync.whole_rounds();
  std::vector<PresetKey> keys = {
      {"sync.interval", row.adapts ? "auto" : number(row.interval),
       sync.interval_auto ? "auto" : number(sync.interval)},
      {"sync.fragments",
       number(pipelines
                  ? DefaultFragments(config)
                  : FragmentsOf(row, CountLayers(ModelTensors(config.model)))),
       number(sync.fragments.count)},
      {"sync.pattern",
       FragmentPatternName(pipelines ? FragmentPattern::kAscending
                                     : row.pattern),
       FragmentPatternName(sync.fragments.pattern)},
      {"sync.overlap", row.adapts ? "auto" : number(row.overlap),
       OverlapText(sync)},
      {"sync.merge", Text(row.merge), Text(sync.merge)},
      {"sync.mix", number(row.mix), number(sync.mix)},
      {"sync.quorum", QuorumText(row.quorum, 0),
       QuorumText(sync.quorum, sync.quorum_share)},
      {"sync.merge_rule", row.merge_rule, sync.merge_rule},
      {"sync.up", CodecName(row.adapts ? Codec::kInt4 : row.up),
       UplinkText(config)},
      {"outer.rule", row.rule, config.outer.rule},
      outer("outer.lr", row.outer_lr, config.outer.lr),
      outer("outer.momentum", row.outer_momentum, config.outer.momentum),
  };
  if (row.flatten || sync.flatten) {
    keys.push_back({kFlattenKey, row.flatten ? "auto" : "false",
                    is_auto(kFlattenKey) ? "auto"
                    : sync.flatten       ? "true"
                                         : "false"});
  }
  return keys;
}

std::string PresetText(const RunConfig& config) {
  const PresetRow& row = RowOf(config.sync.preset);
  std::vector<std::string> other;
  for (const PresetKey& key : PresetKeys(config)) {
    if (key.preset == key.file) continue;
    other.push_back(
        absl::StrCat(key.key, " ", key.file, " instead of ", key.preset));
  }
  return absl::StrCat(
      "preset ", row.name, " (", row.source, ": ", row.published, ")",
      !row.flatten          ? ""
      : config.sync.flatten ? ", in which each worker flattens its update"
                            : ", without flattening",
      other.empty()
          ? ", with no key changed"
          : absl::StrCat(config.sync.fast_transfer && !row.adapts
                             ? "; with sync.transfer fast, the run has "
                             : "; the run has ",
                         absl::StrJoin(other, ", ")));
}

}  // namespace diloco
