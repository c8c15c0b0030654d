// The leader's work on slices. It turns validation and the outer step into
// tasks, and runs them itself while no aggregator does.
#ifndef COORDINATOR_REMOTE_SLICE_WORK_H_
#define COORDINATOR_REMOTE_SLICE_WORK_H_

#include <array>
#include <cstdint>
#include <functional>
#include <map>
#include <memory>
#include <set>
#include <string>
#include <vector>

#include "absl/status/statusor.h"
#include "common/base/clock.h"
#include "common/base/mutex.h"
#include "common/base/stop_signal.h"
#include "common/base/threads.h"
#include "common/io/digest.h"
#include "common/metrics/metrics.h"
#include "coordinator/remote/manifest.h"

namespace diloco {

class TaskQueue;
namespace v1 {
class TaskResult;
}  // namespace v1

// What validation finds in a slice, or in all of an update.
struct SliceFigures {
  float max_abs = 0;
  double sum_squares = 0;
  std::vector<float> sketch = {};
};

struct SlicedRound {
  RoundClosed closed;
  uint64_t version = 0;  // The one to make.
  Codec down = Codec::kFp32;
  std::vector<MergeTensor> tensors;
  // The members' updates, in the order of the members.
  std::vector<SliceManifest> updates = {};
  // The previous version's files.
  SliceManifest theta = {}, state = {};
};

struct SlicedVersion {
  Digest digest;
  // The version's files, indexed by VersionPart::Kind.
  std::array<SliceManifest, 3> files;
};

// Thread-safe.
class SliceWork {
 public:
  SliceWork(Bucket& bucket, Clock* clock, Threads* threads,
            const std::string& nonce, MetricsRegistry* metrics);
  ~SliceWork();

  // Ends the threads, and the calls of Aggregate with CANCELLED.
  void Stop();

  // Unless `owner` is gone by then, `done` gets the figures or a verdict of
  // RunTask, on any thread and possibly more than once. A verdict is always
  // this process's own, since an aggregator might misread the slice.
  void Validate(
      const SliceManifest& update, size_t index, bool sketch,
      const std::weak_ptr<void>& owner,
      const std::function<void(const absl::StatusOr<SliceFigures>&)>& done);

  // Is told, on any thread, of a task that found an object missing or altered.
  // `in_the_way` is the key of an output that exists with other content, or
  // empty if an input is at fault.
  using OnLoss =
      std::function<void(size_t slice, const std::string& in_the_way)>;

  // Returns when every slice of the new version is in the store. Tasks that
  // fail are repeated, and `trouble` says why meanwhile.
  absl::StatusOr<SlicedVersion> Aggregate(SlicedRound round,
                                          OnLoss on_loss = nullptr);
  // Repeats the step for some slices of a published version, and gives up if a
  // task keeps failing. Only the digests of those slices are valid.
  absl::StatusOr<SlicedVersion> Recompute(SlicedRound round,
                                          const std::set<size_t>& slices);

  TaskQueue& queue() { return *queue_; }
  // What an operator should know of the tasks; empty if all is well.
  std::string trouble() const;

 private:
  struct Progress;

  absl::StatusOr<SlicedVersion> Compute(
      const std::shared_ptr<Progress>& progress,
      const std::set<size_t>& slices);
  void NoteFailure(const Progress& progress, size_t index,
                   const absl::Status& status)
      ABSL_EXCLUSIVE_LOCKS_REQUIRED(mu_);
  bool SettleSlice(Progress& progress, size_t index,
                   const v1::TaskResult& result);
  void RunOwnTasks(bool validate_only);

  Bucket& bucket_;
  Threads* const threads_;
  const std::unique_ptr<TaskQueue> queue_;
  StopSignal stop_;
  std::vector<std::unique_ptr<Threads::Thread>> own_;

  mutable Mutex mu_;
  WaitPoint changed_;
  // The error message of each failing slice.
  std::map<size_t, std::string> failing_ ABSL_GUARDED_BY(mu_);
};

}  // namespace diloco

#endif  // COORDINATOR_REMOTE_SLICE_WORK_H_
