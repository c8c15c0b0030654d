// Represents an array of floats that is read in ranges. The array may be in
// memory, on a device or in a file, so a whole model can be passed around
// without copying it.
#ifndef COMMON_TENSOR_VALUES_H_
#define COMMON_TENSOR_VALUES_H_

#include <cstdint>
#include <functional>
#include <utility>
#include <vector>

#include "absl/status/statusor.h"
#include "absl/types/span.h"

namespace diloco {

class Values {
 public:
  using Reader =
      std::function<absl::Status(int64_t first, absl::Span<float> out)>;
  using Visitor =
      std::function<absl::Status(int64_t first, absl::Span<const float> piece)>;

  Values() = default;
  Values(int64_t size, Reader read) : size_(size), read_(std::move(read)) {}
  // NOLINTBEGIN(google-explicit-constructor): converts as a span does.
  // A span or an lvalue vector must outlive the Values made from it.
  Values(absl::Span<const float> values);
  Values(const std::vector<float>& values)
      : Values(absl::MakeConstSpan(values)) {}
  // A Values made from an rvalue owns its memory.
  Values(std::vector<float>&& values);
  // NOLINTEND(google-explicit-constructor)
  static Values Zeros(int64_t size);

  int64_t size() const { return size_; }
  // Calls `visit` for the whole array in order, in pieces of FramesAtOnce()
  // frames. Stops at the first error.
  absl::Status ForEachPiece(const Visitor& visit) const;
  absl::StatusOr<std::vector<float>> ToVector() const;

 private:
  int64_t size_ = 0;
  Reader read_;
};

}  // namespace diloco

#endif  // COMMON_TENSOR_VALUES_H_
