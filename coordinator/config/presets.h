// The presets of `sync.preset`: named settings, each from a publication, in one
// table (README.md has their sources and numbers). A key in the run file
// overrides what its preset says. Used by config.cc and by `dilococtl plan` and
// `config check`, which tell what the preset stands for.
#ifndef COORDINATOR_CONFIG_PRESETS_H_
#define COORDINATOR_CONFIG_PRESETS_H_

#include <cstdint>
#include <string>
#include <vector>

#include "absl/types/span.h"
#include "coordinator/config/config.h"

namespace diloco {

struct PresetRow {
  Preset preset = Preset::kDiloco;
  const char* name = "";
  uint32_t interval = 100;
  // 0: max(2, layers / 3 rounded up), as streaming was published.
  uint32_t fragments = 1;
  FragmentPattern pattern = FragmentPattern::kWhole;
  uint32_t overlap = 0;
  MergeMode merge = MergeMode::kExact;
  double mix = 0;
  uint32_t quorum = 0;  // 0: all.
  const char* rule = "nesterov";
  double outer_lr = 0.7;
  double outer_momentum = 0.9;
  const char* merge_rule = "mean";
  Codec up = Codec::kFp16;
  Codec down = Codec::kFp32;  // fp32 becomes fp16 for a large model.
  double down_decay = 0;      // As in StepSpec. No key overrides it.
  bool flatten = false;
  bool coupled_head = false;
  // The keys of derived.h are `auto`, and ChooseDefaults (defaults.h) fits the
  // rounds and the optimisers to the run. The preset of a paper does neither.
  bool derives = false;
  bool adapts = false;  // Transfers are fast; interval and overlap are `auto`.
  const char* source = "";     // Name and arXiv number.
  const char* published = "";  // What it was shown to do, in words.
};

absl::Span<const PresetRow> AllPresets();
const PresetRow& RowOf(Preset preset);

// Sets what the preset stands for; `fragments` waits for the model's layers.
void ApplyPreset(Preset preset, RunConfig* config);
// How many fragments the preset has with that model.
uint32_t FragmentsOf(const PresetRow& row, int64_t layers);

// A key that the preset sets, and what the file made of it.
struct PresetKey {
  std::string key;
  std::string preset;
  std::string file;
};
std::vector<PresetKey> PresetKeys(const RunConfig& config);
// "streaming (...): as published" or "...; the file has sync.interval 30
// instead of 100, ...".
std::string PresetText(const RunConfig& config);

// As in the run file: "auto", "e3m0".
std::string UplinkText(const RunConfig& config);
// As in the run file: "all", "3" or "90%".
std::string QuorumText(uint32_t count, double share);

std::string OverlapText(const RunConfig::Sync& sync);

}  // namespace diloco

#endif  // COORDINATOR_CONFIG_PRESETS_H_
