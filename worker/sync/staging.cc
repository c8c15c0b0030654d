#include "worker/sync/staging.h"

#include <utility>

namespace diloco {

std::shared_ptr<StagingPool::Buffer> StagingPool::Acquire() {
  std::unique_ptr<Buffer> buffer;
  {
    MutexLock lock(&mu_);
    if (!free_.empty()) {
      buffer = std::move(free_.back());
      free_.pop_back();
    }
  }
  if (buffer == nullptr) {
    buffer = std::make_unique<Buffer>();
    buffer->values = PageBuffer(elements_);
    buffer->pinned = local_->Pin(buffer->values.span());
  }
  return {buffer.release(), [this](Buffer* returned) {
            MutexLock lock(&mu_);
            free_.emplace_back(returned);
          }};
}

}  // namespace diloco
