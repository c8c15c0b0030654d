#include "common/tensor/sketch.h"

#include "common/base/split_mix.h"

namespace diloco {

void Sketch::Add(int64_t first, absl::Span<const float> values) {
  for (size_t i = 0; i < values.size(); ++i) {
    const uint64_t hash = SplitMix64(static_cast<uint64_t>(first) + i);
    const double value = values[i];
    sums_[hash % kSketchSums] += (hash >> 63) != 0 ? -value : value;
  }
}

std::vector<float> Sketch::sums() const {
  return std::vector<float>(sums_.begin(), sums_.end());
}

}  // namespace diloco
