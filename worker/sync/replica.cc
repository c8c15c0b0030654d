#include "worker/sync/replica.h"

#include <algorithm>

#include "common/base/parallel.h"
#include "common/base/status_macros.h"
#include "common/tensor/part_file.h"

namespace diloco {

absl::Status Parameters::Blend(const Division& range, float keep,
                               absl::Span<const float> addend) {
  const int64_t count = std::ssize(addend);
  const auto local = std::make_unique_for_overwrite<float[]>(count);
  RETURN_IF_ERROR(ReadParts(range, {local.get(), addend.size()}));
  ParallelFor(FrameCount(count), [&](int64_t frame) {
    const int64_t end = std::min(count, (frame + 1) * kFrameElements);
    for (int64_t i = frame * kFrameElements; i < end; ++i) {
      local[i] = keep * local[i] + addend[i];
    }
  });
  return WriteParts(range, {local.get(), addend.size()});
}

}  // namespace diloco
