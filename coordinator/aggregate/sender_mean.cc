#include "coordinator/aggregate/sender_mean.h"

#include <algorithm>
#include <bit>
#include <cstdint>

#include "common/tensor/codec.h"
#include "common/tensor/cpu_path.h"

namespace diloco {
namespace {

// Values per tile, few enough that their sums stay in the first-level cache.
constexpr size_t kSenderTile = 1024;

struct SenderSums {
  float values[kSenderTile] = {};  // The next sender's values.
  double sums[kSenderTile] = {};
  double weights[kSenderTile] = {};
};

DILOCO_INLINE_BODY void AddSenderBody(SenderSums* tile, double weight) {
  for (size_t i = 0; i < kSenderTile; ++i) {
    const int32_t sent =
        std::min(std::bit_cast<int32_t>(tile->values[i]) & INT32_MAX, 1);
    tile->sums[i] += weight * tile->values[i];
    tile->weights[i] += weight * sent;
  }
}
DILOCO_DEFINE_PATHS(AddSender, (SenderSums * tile, double weight),
                    (tile, weight))

}  // namespace

void SenderMean(absl::Span<const FoldInput> inputs, const StepSpec& /*step*/,
                absl::Span<float> mean) {
  const auto add = AddSenderPaths[PathIndex(BestCpuPath())];
  for (size_t first = 0; first < mean.size(); first += kSenderTile) {
    const size_t count = std::min(kSenderTile, mean.size() - first);
    SenderSums tile;
    for (const FoldInput& input : inputs) {
      DecodeRange(input.codec, input.bytes, mean.size(), first,
                  {tile.values, count});
      add(&tile, static_cast<double>(input.weight));
    }
    for (size_t i = 0; i < count; ++i) {
      mean[first + i] =
          static_cast<float>(tile.sums[i] / std::max(tile.weights[i], 1.0));
    }
  }
}

}  // namespace diloco
