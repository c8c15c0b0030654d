#include "worker/sync/kept_progress.h"

#include <algorithm>
#include <array>

#include "common/tensor/flat_math.h"

namespace diloco {

void MixTaken(float mix, absl::Span<const float> anchor,
              absl::Span<const float> taken, absl::Span<float> local) {
  std::array<float, 2048> tile;
  for (size_t at = 0; at < local.size(); at += tile.size()) {
    const absl::Span<float> part = local.subspan(at, tile.size());
    const absl::Span<float> move(tile.data(), part.size());
    Difference(anchor.subspan(at, part.size()), taken.subspan(at, part.size()),
               move);
    if (mix != 0) {
      for (float& value : move) value *= 1 - mix;
    }
    AddInto(move, part);
  }
}

void KeepBufferProgress(absl::Span<const float> anchor,
                        absl::Span<const float> taken,
                        absl::Span<float> local) {
  for (size_t i = 0; i < local.size(); ++i) {
    const auto [least, most] = std::minmax({anchor[i], local[i]});
    if (least < 0) {
      local[i] = anchor[i] + (local[i] - taken[i]);
    } else {
      local[i] = most < taken[i] ? least * (most / taken[i])
                                 : least + (most - taken[i]);
    }
  }
}

}  // namespace diloco
