#include "worker/train/kernels/host_memory.h"

#include <map>
#include <utility>

#include "common/base/mutex.h"
#include "common/base/page_buffer.h"

namespace diloco {
namespace {

class HostCache {
 public:
  // Never destroyed, since tensors may outlive any static object.
  static HostCache& Get() {
    static auto* const cache = new HostCache;
    return *cache;
  }

  // A shorter last micro-batch fits into the blocks of the others.
  PageBuffer Take(size_t elements) {
    MutexLock lock(&mu_);
    const auto found = free_.lower_bound(elements);
    if (found == free_.end() || found->first > 2 * elements) {
      return PageBuffer(elements);
    }
    return std::move(free_.extract(found).mapped().buffer);
  }

  // The buffer goes before others of its size, so the warmest block is taken
  // first.
  void Return(PageBuffer buffer) {
    MutexLock lock(&mu_);
    const size_t size = buffer.size();
    free_.emplace_hint(free_.lower_bound(size), size,
                       Block{std::move(buffer), generation_});
  }

  void Trim() {
    MutexLock lock(&mu_);
    std::erase_if(free_, [now = generation_++](const auto& entry) {
      return entry.second.generation != now;
    });
  }

 private:
  struct Block {
    PageBuffer buffer;
    uint64_t generation;
  };
  Mutex mu_;
  std::multimap<size_t, Block> free_ ABSL_GUARDED_BY(mu_);
  uint64_t generation_ ABSL_GUARDED_BY(mu_) = 0;
};

}  // namespace

at::Tensor CachedHostTensor(at::IntArrayRef sizes) {
  const auto buffer = std::make_shared<PageBuffer>(
      HostCache::Get().Take(c10::multiply_integers(sizes)));
  return at::from_blob(
      buffer->data(), sizes,
      [buffer](void*) { HostCache::Get().Return(std::move(*buffer)); },
      at::kFloat);
}

void TrimHostCache() { HostCache::Get().Trim(); }

}  // namespace diloco
