#include "common/tensor/values.h"

#include <algorithm>

#include "common/base/status_macros.h"
#include "common/tensor/part_file.h"

namespace diloco {
namespace {

template <typename Array>
Values::Reader ReaderOf(Array values) {
  return [values = std::move(values)](int64_t first, absl::Span<float> out) {
    std::copy_n(values.begin() + first, out.size(), out.begin());
    return absl::OkStatus();
  };
}

}  // namespace

Values::Values(absl::Span<const float> values)
    : size_(std::ssize(values)), read_(ReaderOf(values)) {}

Values::Values(std::vector<float>&& values)
    : size_(std::ssize(values)), read_(ReaderOf(std::move(values))) {}

Values Values::Zeros(int64_t size) {
  return {size, [](int64_t, absl::Span<float> out) {
            std::fill(out.begin(), out.end(), 0.0f);
            return absl::OkStatus();
          }};
}

absl::Status Values::ForEachPiece(const Visitor& visit) const {
  std::vector<float> buffer(std::min(size_, FramesAtOnce() * kFrameElements));
  for (int64_t first = 0; first < size_; first += std::ssize(buffer)) {
    const absl::Span<float> piece =
        absl::MakeSpan(buffer).subspan(0, size_ - first);
    RETURN_IF_ERROR(read_(first, piece));
    RETURN_IF_ERROR(visit(first, piece));
  }
  return absl::OkStatus();
}

absl::StatusOr<std::vector<float>> Values::ToVector() const {
  std::vector<float> all(size_);
  if (size_ > 0) RETURN_IF_ERROR(read_(0, absl::MakeSpan(all)));
  return all;
}

}  // namespace diloco
