// A large array of floats, mapped straight from the kernel. It starts as zeros,
// takes memory only where it is written, uses huge pages where the system has
// them, and gives its memory back when it is destroyed.
#ifndef COMMON_BASE_PAGE_BUFFER_H_
#define COMMON_BASE_PAGE_BUFFER_H_

#include <cstddef>
#include <utility>

#include "absl/types/span.h"

namespace diloco {

class PageBuffer {
 public:
  PageBuffer() = default;
  // Throws std::bad_alloc, as std::vector does.
  explicit PageBuffer(size_t elements);
  PageBuffer(PageBuffer&& other) noexcept
      : values_(std::exchange(other.values_, {})) {}
  PageBuffer& operator=(PageBuffer other) noexcept {
    std::swap(values_, other.values_);
    return *this;
  }
  ~PageBuffer();

  float* data() const { return values_.data(); }
  size_t size() const { return values_.size(); }
  bool empty() const { return values_.empty(); }
  absl::Span<float> span() const { return values_; }

 private:
  absl::Span<float> values_;
};

}  // namespace diloco

#endif  // COMMON_BASE_PAGE_BUFFER_H_
