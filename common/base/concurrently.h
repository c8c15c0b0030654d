// Runs calls that mostly wait, such as requests, side by side. Computation
// belongs in parallel.h.
#ifndef COMMON_BASE_CONCURRENTLY_H_
#define COMMON_BASE_CONCURRENTLY_H_

#include <algorithm>
#include <memory>
#include <vector>

#include "absl/functional/function_ref.h"
#include "absl/status/status.h"
#include "common/base/mutex.h"
#include "common/base/threads.h"

namespace diloco {

// Calls body(0) to body(count - 1) on up to `width` threads, including the
// caller's, and waits for them. No call begins after one has failed. Returns
// the first failure.
inline absl::Status Concurrently(Threads* threads, size_t count, size_t width,
                                 absl::FunctionRef<absl::Status(size_t)> body) {
  Mutex mu;
  size_t next = 0;
  absl::Status result;
  const auto work = [&] {
    for (absl::Status status;;) {
      size_t index = 0;
      {
        MutexLock lock(&mu);
        result.Update(status);
        if (next == count || !result.ok()) return;
        index = next++;
      }
      status = body(index);
    }
  };
  std::vector<std::unique_ptr<Threads::Thread>> others;
  while (others.size() + 1 < std::min(count, width))
    others.push_back(threads->Start(work));
  work();
  for (const auto& thread : others) thread->Join();
  return result;
}

}  // namespace diloco

#endif  // COMMON_BASE_CONCURRENTLY_H_
