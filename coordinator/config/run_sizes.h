// Holds the formulas for the sizes and rates of a new run. `config init` takes
// the length, the sequence and the batch from them, and ChooseDefaults the
// rest. README.md compares them with published recipes.
#ifndef COORDINATOR_CONFIG_RUN_SIZES_H_
#define COORDINATOR_CONFIG_RUN_SIZES_H_

#include <cstdint>

namespace diloco {

inline constexpr uint64_t kShortestSequence = 128;

struct SizingInput {
  // The parameters that one token uses, which are fewer than all only in a
  // mixture of experts.
  double parameters = 0;
  bool pretrained = false;
  uint64_t positions = 512;  // The model's longest sequence.
  uint64_t text_tokens = 0;  // 0 if that is not known.
  uint64_t workers = 2;
  // The user's choices; 0 where the user made none.
  uint64_t tokens = 0;
  double epochs = 0;
  uint64_t seq_len = 0;
  uint64_t batch_tokens = 0;
  // The parameters of the experts that a token skips, which take only memory.
  double idle_parameters = 0;
};

struct RunSizes {
  uint64_t tokens = 0;
  uint64_t seq_len = 0;
  uint64_t batch_tokens = 0;
  uint64_t steps = 0;  // Inner steps per worker.
  uint64_t warmup_tokens = 0;
  // The learning rate: AdamW's for a pretrained model, and otherwise Muon's.
  double rate = 0;
  // The factor by which `rate` exceeds that of the published recipes.
  double boost = 1;
  uint32_t min_interval = 0;  // 0 leaves sync.min_interval at its default.
  // The outer rate and momentum of a published recipe; 0 for a fine-tune.
  double outer_lr = 0;
  double outer_momentum = 0;
  bool needs_gpus = false;
};

RunSizes SizeRun(const SizingInput& input);

}  // namespace diloco

#endif  // COORDINATOR_CONFIG_RUN_SIZES_H_
