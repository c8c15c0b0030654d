// Notices a call into the device that never returns, as when a GPU hangs
// without an error. An island has CollectiveWatch instead.
//
//   const DeviceWatch::Call watched("training step");
//
// Each call that begins or ends is a sign of life, also within another call.
// The device may be silent for twice island.timeout, plus ten times the longest
// silence so far. For the first call of a kind, a GPU gets an hour on top of
// that limit, and a CPU has no limit.
#ifndef WORKER_SYNC_DEVICE_WATCH_H_
#define WORKER_SYNC_DEVICE_WATCH_H_

#include <set>
#include <string>
#include <vector>

#include "absl/strings/string_view.h"
#include "absl/time/time.h"
#include "common/base/mutex.h"

namespace diloco {

// Thread-safe. Verdicts are right only if all calls come from one thread, as in
// a lone worker. An island makes calls from two threads, but never calls Tick.
class DeviceWatch {
 public:
  struct Limits {
    absl::Duration timeout;
    // Once the run has finished, a call gets this long, plus three times the
    // longest silence so far.
    absl::Duration after_the_run;
    bool gpu = false;
  };
  struct Verdict {
    enum Kind { kFine, kHung, kOutlastsRun } kind = kFine;
    std::string call = "";  // The outermost call.
    absl::Duration silence = absl::ZeroDuration();
  };

  // Returns the watch of this process. It does nothing unless Tick is called.
  static DeviceWatch& Global();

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
  void SetRunFinished(bool finished);
  // Lets `time` pass. Durations add up ticks, so that a pause of the whole
  // machine does not count.
  Verdict Tick(absl::Duration time, const Limits& limits);

 private:
  void NoteLife() ABSL_EXCLUSIVE_LOCKS_REQUIRED(mu_);

  Mutex mu_;
  std::vector<std::string> calls_ ABSL_GUARDED_BY(mu_);  // The outermost first.
  std::set<std::string> known_ ABSL_GUARDED_BY(mu_);  // Kinds that have ended.
  absl::Duration silence_ ABSL_GUARDED_BY(mu_);
  absl::Duration longest_silence_ ABSL_GUARDED_BY(mu_);
  bool finished_ ABSL_GUARDED_BY(mu_) = false;
  // The time in the outermost call since the run has finished.
  absl::Duration overtime_ ABSL_GUARDED_BY(mu_);
};

}  // namespace diloco

#endif  // WORKER_SYNC_DEVICE_WATCH_H_
