// Does one task, in an aggregator or in the coordinator itself.
#ifndef COORDINATOR_REMOTE_RUN_TASK_H_
#define COORDINATOR_REMOTE_RUN_TASK_H_

#include "absl/status/status.h"
#include "common/bucket/slice_transfer.h"
#include "diloco/v1/store.pb.h"

namespace diloco {

// The number of tasks that a process runs at once. Validation mostly waits for
// the store.
inline constexpr int kTaskLoops = 8;
// The number of those tasks that may be outer steps, which hold a slice of
// every member.
inline constexpr int kAggregatingLoops = 2;

// Runs `task`, which always gives the same objects and the same result. A
// missing input is NOT_FOUND, an altered one DATA_LOSS, and values that cannot
// be used INVALID_ARGUMENT.
v1::TaskResult RunTask(const v1::Task& task, const SliceRoute& route);

absl::Status StatusOfResult(const v1::TaskResult& result);

}  // namespace diloco

#endif  // COORDINATOR_REMOTE_RUN_TASK_H_
