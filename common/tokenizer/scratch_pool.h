// What an encoder writes to while it works, kept for the next text: as many as
// threads have encoded at once. Used by the tokenizers.
//
//   ScratchPool<Scratch>::Lease scratch = pool_.Take();
//   scratch->cache.Encode(...);
#ifndef COMMON_TOKENIZER_SCRATCH_POOL_H_
#define COMMON_TOKENIZER_SCRATCH_POOL_H_

#include <memory>
#include <utility>
#include <vector>

#include "absl/base/thread_annotations.h"
#include "common/base/mutex.h"

namespace diloco {

// Thread-safe.
template <typename T>
class ScratchPool {
 public:
  class Lease {
   public:
    Lease(ScratchPool* pool, std::unique_ptr<T> scratch)
        : pool_(pool), scratch_(std::move(scratch)) {}
    ~Lease() {
      MutexLock lock(&pool_->mutex_);
      pool_->idle_.push_back(std::move(scratch_));
    }
    Lease(const Lease&) = delete;
    Lease& operator=(const Lease&) = delete;
    T* operator->() const { return scratch_.get(); }

   private:
    ScratchPool* const pool_;
    std::unique_ptr<T> scratch_;
  };

  Lease Take() {
    std::unique_ptr<T> scratch;
    {
      MutexLock lock(&mutex_);
      if (!idle_.empty()) {
        scratch = std::move(idle_.back());
        idle_.pop_back();
      }
    }
    if (scratch == nullptr) scratch = std::make_unique<T>();
    return Lease(this, std::move(scratch));
  }

 private:
  Mutex mutex_;
  std::vector<std::unique_ptr<T>> idle_ ABSL_GUARDED_BY(mutex_);
};

}  // namespace diloco

#endif  // COMMON_TOKENIZER_SCRATCH_POOL_H_
