#include "worker/sync/division.h"

#include <algorithm>

#include "common/tensor/part_file.h"

namespace diloco {
namespace {

ElementRange Clip(ElementRange part, ElementRange range) {
  const int64_t first = std::clamp(range.first, part.first, part.end());
  return {first, std::clamp(range.end(), first, part.end()) - first};
}

}  // namespace

Division Division::Of(const FragmentSpec& fragment, int rank, int ranks) {
  const int64_t frames = FrameCount(fragment.elements);
  const auto start = [&](int64_t holder) {
    const int64_t frame = (frames * holder + ranks - 1) / ranks;
    return std::min(frame * kFrameElements, fragment.elements);
  };
  std::vector<ElementRange> parts(ranks);
  for (int64_t i = 0; i < ranks; ++i) {
    parts[i] = {fragment.first + start(i), start(i + 1) - start(i)};
  }
  return {std::move(parts), rank};
}

int64_t Division::longest() const {
  return std::ranges::max(parts_, {}, &ElementRange::count).count;
}

Division Division::Within(ElementRange range) const {
  Division cut = *this;
  for (ElementRange& part : cut.parts_) part = Clip(part, range);
  return cut;
}

Division Division::Piece(int64_t at, int64_t count) const {
  Division cut = *this;
  for (ElementRange& part : cut.parts_) {
    part = Clip(part, {part.first + at, count});
  }
  return cut;
}

}  // namespace diloco
