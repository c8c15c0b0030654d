// Notices a call into the device that never returns, as when a GPU hangs
// without an error. Every worker process has this watch. For a bridge, the
// device is its Python process.
//
//   const DeviceWatch::Call watched("training step");
//
// Each call that begins or ends is a sign of life of its thread, also within
// another call. The device may be silent for twice island.timeout, plus ten
// times the longest silence so far. Only time in a call counts, so an upload or
// the write of a checkpoint may take any time.
//
// Once the worker is to leave, that limit holds for every call of every
// process. Until then, it holds only for a lone diloco-worker, whose first call
// of a kind gets an hour more on a GPU and has no limit on a CPU. An island has
// CollectiveWatch for that time, and a bridge has RankWatch.
#ifndef WORKER_SYNC_DEVICE_WATCH_H_
#define WORKER_SYNC_DEVICE_WATCH_H_

#include <cstdint>
#include <functional>
#include <map>
#include <set>
#include <string>
#include <thread>
#include <vector>

#include "absl/strings/string_view.h"
#include "absl/time/time.h"
#include "common/base/mutex.h"

namespace diloco {

// Thread-safe.
class DeviceWatch {
 public:
  // A worker is to leave once the run is stopping, once it is drained or shut
  // out, and while it shuts down.
  enum class Stage : uint8_t { kTraining, kLeaving, kRunFinished };
  struct Limits {
    absl::Duration timeout;
    // Once the run has finished, a call gets this long, plus three times the
    // longest silence so far.
    absl::Duration after_the_run = absl::InfiniteDuration();
    bool gpu = false;
    bool alone = false;  // The process is a lone diloco-worker.
  };
  struct Verdict {
    enum Kind { kFine, kHung, kHungOnLeaving, kOutlastsRun } kind = kFine;
    std::string call = "";  // The outermost call.
    absl::Duration silence = absl::ZeroDuration();
    int exit_code = 0;
  };

  // Returns the watch of this process. It does nothing unless Tick is called.
  static DeviceWatch& Global();

  // A call ends on the thread on which it began.
  class Call {
   public:
    explicit Call(absl::string_view kind, DeviceWatch& watch = Global());
    ~Call();
    Call(const Call&) = delete;
    Call& operator=(const Call&) = delete;

   private:
    DeviceWatch& watch_;
  };

  // Treats the next call of this kind as a first one. An attempt that ran out
  // of memory says nothing about the time of a whole call.
  void Forget(absl::string_view kind);
  // Records a sign of life within all calls that are under way.
  void NoteLife();
  // `exit_code` is the one with which the worker would end if nothing hung.
  void SetStage(Stage stage, int exit_code = 0);
  Stage stage() const;
  // Lets `time` pass. Durations add up ticks, so that a pause of the whole
  // machine does not count.
  Verdict Tick(absl::Duration time, const Limits& limits);

 private:
  struct Caller {
    std::vector<std::string> calls;  // The outermost comes first.
    absl::Duration silence;
    // The time in the outermost call since the run has finished.
    absl::Duration overtime;
  };

  void EndSilence(Caller& caller) ABSL_EXCLUSIVE_LOCKS_REQUIRED(mu_);
  Verdict Judge(const Caller& caller, const Limits& limits) const
      ABSL_EXCLUSIVE_LOCKS_REQUIRED(mu_);

  mutable Mutex mu_;
  // Only a thread that is in a call has an entry.
  std::map<std::thread::id, Caller> callers_ ABSL_GUARDED_BY(mu_);
  std::set<std::string> known_ ABSL_GUARDED_BY(mu_);  // Kinds that have ended.
  absl::Duration longest_silence_ ABSL_GUARDED_BY(mu_);
  Stage stage_ ABSL_GUARDED_BY(mu_) = Stage::kTraining;
  int exit_code_ ABSL_GUARDED_BY(mu_) = 0;
};

// Starts the thread that ticks the global watch. If the device hangs, the
// thread logs that and calls `end` with the exit code, so that a launcher can
// restart the worker or release its machine.
void WatchDevice(std::function<DeviceWatch::Limits()> limits,
                 std::function<void(int)> end);

}  // namespace diloco

#endif  // WORKER_SYNC_DEVICE_WATCH_H_
