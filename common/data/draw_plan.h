// Maps a worker's position to the sequences of its sources, across all changes
// of its mixture. Each source continues exactly where it was, even if some
// stages left it out. The worker reads by this plan, and the coordinator
// accounts by it.
#ifndef COMMON_DATA_DRAW_PLAN_H_
#define COMMON_DATA_DRAW_PLAN_H_

#include <algorithm>
#include <cstdint>
#include <map>
#include <optional>
#include <string>
#include <vector>

#include "common/data/data_stage.h"
#include "common/data/exact_order.h"
#include "common/data/mixed_order.h"

namespace diloco {

// This class is immutable. A cursor counts the sequences that the worker has
// drawn in all stages. A cursor before the last stage stands for that stage's
// beginning.
class DrawPlan {
 public:
  // There must be at least one stage. All must be valid and in order.
  explicit DrawPlan(const std::vector<DataStage>& stages);

  // Returns a source of the last stage, and an index into its endless stream.
  MixedOrder::Place At(uint64_t cursor) const;

  struct Use {
    StageSource source;
    uint64_t drawn = 0;
    bool current = false;  // The last stage has this source.

    uint64_t repeated() const {
      return drawn - std::min(drawn, source.sequences);
    }
  };
  // Returns how much of each source of any stage comes before `cursor`.
  std::vector<Use> Uses(uint64_t cursor) const;
  // Describes each current source that repeats data by `cursor`, in words that
  // do not change as the cursor grows.
  std::vector<std::string> Repeats(uint64_t cursor) const;

 private:
  void Begin(const DataStage& stage);
  void End(uint64_t cursor);
  // Returns the draws from each current source since the stage began.
  std::vector<uint64_t> Draws(uint64_t cursor) const;

  // The draws of the stages before the last.
  std::vector<Use> uses_;
  std::vector<size_t> current_;  // The last stage has these entries of `uses_`.
  uint64_t begin_ = 0;
  std::optional<ExactOrder> exact_;  // An exact stage follows this order.
  // Any other stage repeats this pattern, in which each source's indices
  // ascend.
  std::vector<MixedOrder::Place> pattern_;
  std::vector<uint64_t> per_pattern_;
  // A mixture in the first stage follows this order instead, as it does in
  // every release. The order shuffles the indices within each block.
  std::optional<MixedOrder> shuffled_;
  // The indices that the last block of `shuffled_` left undrawn. The key is an
  // entry of `uses_`, and the number of the draw that takes the index.
  std::map<std::pair<size_t, uint64_t>, uint64_t> left_over_;
};

}  // namespace diloco

#endif  // COMMON_DATA_DRAW_PLAN_H_
