// Provides host buffers for the fragments in flight. The buffers are reused,
// because faulting in and pinning new pages takes several times as long as
// filling them.
#ifndef WORKER_SYNC_STAGING_H_
#define WORKER_SYNC_STAGING_H_

#include <cstdint>
#include <memory>
#include <vector>

#include "common/base/mutex.h"
#include "common/base/page_buffer.h"
#include "worker/sync/replica.h"

namespace diloco {

class StagingPool {
 public:
  struct Buffer {
    PageBuffer values;
    std::shared_ptr<void> pinned;
    bool used = false;  // Since the last Trim.
  };

  // `local` must outlive the pool.
  explicit StagingPool(Parameters* local) : local_(local) {}

  // Returns a buffer of at least `elements` values, on the training thread. The
  // buffer returns to the pool when its last owner drops it, on any thread, and
  // must not outlive the pool.
  std::shared_ptr<Buffer> Acquire(size_t elements);
  // Frees the buffers that nobody has used since the last call. It runs on the
  // training thread too.
  void Trim();

 private:
  Parameters* const local_;
  Mutex mu_;
  std::vector<std::unique_ptr<Buffer>> free_ ABSL_GUARDED_BY(mu_);
};

}  // namespace diloco

#endif  // WORKER_SYNC_STAGING_H_
