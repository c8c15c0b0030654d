// Hands tasks to aggregators, or to the coordinator's own threads while there
// are none. Tasks are deterministic, so one that fails or takes too long is
// simply handed out again, and the first result counts. An aggregator that
// keeps failing tasks which others then complete is suspended, and gets only an
// occasional one as a trial.
#ifndef COORDINATOR_REMOTE_TASK_QUEUE_H_
#define COORDINATOR_REMOTE_TASK_QUEUE_H_

#include <array>
#include <cstdint>
#include <deque>
#include <functional>
#include <map>
#include <memory>
#include <optional>
#include <string>

#include "absl/time/time.h"
#include "common/base/clock.h"
#include "common/base/mutex.h"
#include "common/metrics/metrics.h"
#include "diloco/v1/store.pb.h"

namespace diloco {

// Thread-safe. Callbacks run without the lock, on any thread, and must not
// block. Only Finish calls `settle`.
class TaskQueue {
 public:
  // An aggregator that has not called for so long is taken to be gone.
  static constexpr absl::Duration kPresence = absl::Seconds(15);
  static constexpr absl::Duration kLongestWait = absl::Seconds(5);

  struct Work {
    bool aggregates = false;
    uint64_t input_bytes = 0;
    // Called for each issue, so that the URLs are fresh. Returns nothing if the
    // work is no longer wanted.
    std::function<std::optional<v1::Task>()> make;
    // Returns whether the result settles it. It may get several.
    std::function<bool(const v1::TaskResult&)> settle;
    // Returns whether the result counts only if it is the coordinator's own.
    // The coordinator then repeats an aggregator's task.
    std::function<bool(const v1::TaskResult&)> needs_confirmation = nullptr;
  };

  struct Taker {
    std::string
        name;  // Empty for a thread of the coordinator, which waits for ever.
    bool validate_only = false;
    // Called once, with nothing if the wait has ended. Returns false if the
    // taker has gone away.
    std::function<bool(std::optional<v1::Task>)> give;
  };

  // `nonce` keeps results for an earlier process from being taken for ours.
  TaskQueue(Clock* clock, std::string nonce, MetricsRegistry* metrics);

  void Add(Work work);
  void Take(const Taker& taker);
  void Finish(const std::string& taker, const v1::TaskResult& result);
  // Call it about once a second.
  void Tick();
  // Ends every wait, now and later.
  void Stop();

  // How long ago an aggregator last called; infinite if none has.
  absl::Duration AggregatorSilence() const;
  // Names the suspended aggregators and their failures; empty if there are
  // none.
  std::string trouble() const;

 private:
  struct Entry {
    std::shared_ptr<const Work> work;
    int issues = 0, failures = 0;
    Instant issued_at = {};
    std::string holder = "";  // The aggregator that it is out to, if any.
    // Why each aggregator has failed it since the coordinator last tried.
    std::map<std::string, std::string> failed_by = {};
    bool unconfirmed = false;
  };
  // What an aggregator has failed in a row, although others succeeded.
  struct Record {
    // The failures in a row, indexed by whether the task aggregates.
    std::array<int, 2> strikes = {};
    std::string reason = "";
    int trials = 0;
    Instant trial_at = {};  // The earliest time of the next one.
  };
  struct Waiting {
    Taker taker;
    Instant until;
  };
  struct Issue {
    uint64_t id = 0;
    std::shared_ptr<const Work> work;
    Waiting to;
  };
  // The lines in which entries wait, in order of urgency.
  enum Lane { kFailing, kAggregate, kValidate, kLanes };

  void Dispatch();
  std::optional<Issue> Match() ABSL_EXCLUSIVE_LOCKS_REQUIRED(mu_);
  std::deque<Waiting>::iterator ChooseTaker(const Entry& entry)
      ABSL_EXCLUSIVE_LOCKS_REQUIRED(mu_);
  Issue HandOut(uint64_t id, Waiting to) ABSL_EXCLUSIVE_LOCKS_REQUIRED(mu_);
  bool Accepts(const Taker& taker, const Entry& entry) const
      ABSL_EXCLUSIVE_LOCKS_REQUIRED(mu_);
  bool IsSuspended(const std::string& name) const
      ABSL_EXCLUSIVE_LOCKS_REQUIRED(mu_);
  // Whether a working aggregator has not failed the entry yet.
  bool HasUntriedAggregator(const Entry& entry) const
      ABSL_EXCLUSIVE_LOCKS_REQUIRED(mu_);
  void NoteFailure(uint64_t id, const std::string& taker,
                   const v1::TaskResult& result)
      ABSL_EXCLUSIVE_LOCKS_REQUIRED(mu_);
  // Updates the records for an entry that `taker` has completed.
  void Judge(const Entry& entry, const std::string& taker)
      ABSL_EXCLUSIVE_LOCKS_REQUIRED(mu_);
  void Enqueue(uint64_t id) ABSL_EXCLUSIVE_LOCKS_REQUIRED(mu_);
  absl::Duration Patience(const Entry& entry) const
      ABSL_EXCLUSIVE_LOCKS_REQUIRED(mu_);

  Clock* const clock_;
  const Instant started_at_ = clock_->Now();
  const std::string nonce_;
  Gauge* const aggregators_;
  Gauge* const waiting_;
  Counter* const reissued_;
  // Counts of finished tasks, indexed by aggregates, own and failed.
  Counter* finished_[2][2][2] = {};

  mutable Mutex mu_;
  bool stopped_ ABSL_GUARDED_BY(mu_) = false;
  uint64_t last_id_ ABSL_GUARDED_BY(mu_) = 0;
  std::map<uint64_t, Entry> entries_ ABSL_GUARDED_BY(mu_);
  std::array<std::deque<uint64_t>, kLanes> lanes_ ABSL_GUARDED_BY(mu_);
  // When each entry that is out, or has failed, joins a lane again.
  std::map<uint64_t, Instant> due_ ABSL_GUARDED_BY(mu_);
  std::deque<Waiting> takers_ ABSL_GUARDED_BY(mu_);
  std::map<std::string, Instant> heard_ ABSL_GUARDED_BY(mu_);
  std::map<std::string, Record> records_ ABSL_GUARDED_BY(mu_);
  Instant last_heard_ ABSL_GUARDED_BY(mu_) = -absl::InfiniteDuration();
  // A moving average of the time that a task takes, by `aggregates`.
  std::array<absl::Duration, 2> usual_ ABSL_GUARDED_BY(mu_) = {};
};

}  // namespace diloco

#endif  // COORDINATOR_REMOTE_TASK_QUEUE_H_
