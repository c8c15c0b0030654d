#include "worker/sync/staging.h"

#include <algorithm>
#include <tuple>
#include <utility>

namespace diloco {

std::shared_ptr<StagingPool::Buffer> StagingPool::Acquire(size_t elements) {
  std::unique_ptr<Buffer> buffer;
  {
    MutexLock lock(&mu_);
    // Parts that are about equal share the buffers that are in use anyway, and
    // leave those of much larger parts alone.
    const auto cost = [elements](const std::unique_ptr<Buffer>& spare) {
      const size_t size = spare->values.size();
      return std::tuple(size < elements || size > 2 * elements, !spare->used,
                        size);
    };
    const auto best = std::ranges::min_element(free_, {}, cost);
    if (best != free_.end() && !std::get<0>(cost(*best))) {
      buffer = std::move(*best);
      free_.erase(best);
    }
  }
  if (buffer == nullptr) {
    buffer = std::make_unique<Buffer>();
    // The margin lets the next part fit, which is a little larger.
    buffer->values = PageBuffer(elements + elements / 16);
    if (elements > 0) buffer->pinned = local_->Pin(buffer->values.span());
  }
  buffer->used = true;
  return {buffer.release(), [this](Buffer* returned) {
            MutexLock lock(&mu_);
            free_.emplace_back(returned);
          }};
}

void StagingPool::Trim() {
  MutexLock lock(&mu_);
  std::erase_if(free_, [](const auto& spare) { return !spare->used; });
  for (const auto& spare : free_) spare->used = false;
}

}  // namespace diloco
