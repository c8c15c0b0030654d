// Spreads pure computation over the cores that the process may use.
#ifndef COMMON_BASE_PARALLEL_H_
#define COMMON_BASE_PARALLEL_H_

#include <cstdint>

#include "absl/functional/function_ref.h"
#include "absl/status/status.h"

namespace diloco {

// Calls body(0) to body(count - 1) in any order, on this thread and on a shared
// pool, and returns when all are done. The body must not wait for anything.
void ParallelFor(int64_t count, absl::FunctionRef<void(int64_t)> body);
// Works like ParallelFor, for a body that can fail. Every index runs, and the
// result is the error of the lowest index that failed.
absl::Status TryParallelFor(int64_t count,
                            absl::FunctionRef<absl::Status(int64_t)> body);

// Returns the number of threads that share the work, including the caller's.
int ParallelThreads();

}  // namespace diloco

#endif  // COMMON_BASE_PARALLEL_H_
