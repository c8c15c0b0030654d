#include "common/base/parallel.h"

#include <algorithm>
#include <atomic>
#include <memory>
#include <vector>

#include "absl/strings/numbers.h"
#include "common/base/environment.h"
#include "common/base/executor.h"
#include "common/base/resources.h"

namespace diloco {
namespace {

// A pool thread may reach the loop after the caller has returned. The thread
// then finds no index left, and never touches the body.
struct SharedLoop {
  SharedLoop(int64_t count, absl::FunctionRef<void(int64_t)> body)
      : count(count), body(body) {}

  void Work() {
    for (int64_t i = next++; i < count; i = next++) {
      body(i);
      MutexLock lock(&mu);
      if (++done == count) finished.SignalAll();
    }
  }

  const int64_t count;
  const absl::FunctionRef<void(int64_t)> body;
  std::atomic<int64_t> next = 0;
  Mutex mu;
  CondVar finished;
  int64_t done ABSL_GUARDED_BY(mu) = 0;
};

// The Python package sets this for bridges that run on the same CPUs.
int CpuSharers() {
  int sharers = 0;
  if (!absl::SimpleAtoi(Env("DILOCO_CPU_SHARERS"), &sharers)) return 1;
  return std::max(sharers, 1);
}

}  // namespace

int ParallelThreads() {
  static const int threads = std::max(1, UsableCpus() / CpuSharers());
  return threads;
}

void ParallelFor(int64_t count, absl::FunctionRef<void(int64_t)> body) {
  const auto loop = std::make_shared<SharedLoop>(count, body);
  for (int64_t i = 1; i < count && i < ParallelThreads(); ++i) {
    static auto* const pool =
        new ThreadPool("compute", ParallelThreads() - 1, ParallelThreads());
    // If the pool is busy, this thread does the work.
    pool->Run([loop] { loop->Work(); }).IgnoreError();
  }
  loop->Work();
  MutexLock lock(&loop->mu);
  while (loop->done < count) loop->finished.Wait(&loop->mu);
}

absl::Status TryParallelFor(int64_t count,
                            absl::FunctionRef<absl::Status(int64_t)> body) {
  std::vector<absl::Status> results(count);
  ParallelFor(count, [&](int64_t i) { results[i] = body(i); });
  absl::Status first;
  for (const absl::Status& result : results) first.Update(result);
  return first;
}

}  // namespace diloco
