// Does the coordinator's slow disk work on a thread of its own, so that the
// sequencer never waits for it: outer steps, snapshots, deleting old files, and
// the journal's summary.
#ifndef COORDINATOR_RUNTIME_STEP_QUEUE_H_
#define COORDINATOR_RUNTIME_STEP_QUEUE_H_

#include <deque>
#include <functional>
#include <map>
#include <memory>
#include <optional>
#include <set>
#include <string>
#include <vector>

#include "common/base/mutex.h"
#include "coordinator/runtime/run_context.h"
#include "coordinator/runtime/sequencer.h"

namespace diloco {

class StepQueue {
 public:
  // `open_segment` is the first segment of the journal that is in no summary.
  StepQueue(RunContext& run, Sequencer& sequencer, uint32_t open_segment);

  // Starts the thread, and publishes `made`, the versions that recovery has
  // aggregated. Call it before the sequencer starts.
  void Start(const std::vector<VersionPublished>& made);
  // Asks the thread to stop. An outer step in progress finishes first, and the
  // coordinator repeats it at its next start.
  void RequestStop();
  void Join();

  // Only the sequencer's thread may call the next four methods.
  void OnDurable(const Fact& fact);
  void OnWholeRecord(const Fact& whole);
  // Queues the step of each round that has closed.
  void QueueClosedRounds(const std::function<bool(uint32_t)>& short_of_space);
  // Queues the request, so that no file is deleted while it is judged.
  void ChangeKept(const KeepRequest& request, uint64_t least_bytes,
                  const Done<std::string>& done);

  // Any thread may call the remaining methods. RequestRoom asks for old files
  // to be deleted until `free_bytes` are free.
  void RequestRoom(uint64_t free_bytes);
  struct DiskWork {
    bool changed = false;  // Files were written or deleted since the last call.
    bool making_room = false;  // Old files are still being deleted.
  };
  DiskWork TakeDiskWork();
  // Returns why an outer step is waiting for disk space, or "" if none is.
  std::string trouble() const;

 private:
  void Loop();
  // Retries while the disk is full. Returns false if the thread must end.
  bool RunStep(const FoldOrder& order);
  void Publish(const VersionPublished& version);
  void MakeRoom(uint64_t free_bytes);
  void WriteDueSnapshot(uint32_t fragment);
  void SummariseIfSealed();
  // Runs the queued requests, and journals what the ModelKeeper proposes.
  void ServeKeeper();
  void SubmitProposals(const std::function<void(absl::Status)>& done);

  RunContext& run_;
  Sequencer& sequencer_;
  std::unique_ptr<Threads::Thread> thread_;
  // Whether each fragment's step is queued. Only the sequencer's thread uses
  // the flags.
  std::vector<bool> queued_;
  // The fragments that may be due a snapshot. Only `thread_` uses the set.
  std::set<uint32_t> stepped_;
  // The first journal segment that is still to be summarised. Only `thread_`
  // uses it.
  uint32_t open_segment_;

  mutable Mutex mu_;
  WaitPoint wake_{run_.options.threads};
  // The time of each fragment's step. Once that is durable, it is the round's.
  std::map<uint32_t, double> step_seconds_ ABSL_GUARDED_BY(mu_);
  // The summed time of the round's steps. Only the sequencer's thread uses it.
  std::optional<double> round_seconds_;
  std::deque<FoldOrder> orders_ ABSL_GUARDED_BY(mu_);
  std::vector<std::function<void(bool alive)>> requests_ ABSL_GUARDED_BY(mu_);
  std::vector<UpdateRefused> refused_ ABSL_GUARDED_BY(mu_);
  // The bytes that should be free. The value stays set until the pruner has
  // deleted all that it can.
  std::optional<uint64_t> room_wanted_ ABSL_GUARDED_BY(mu_);
  bool disk_changed_ ABSL_GUARDED_BY(mu_) = false;
  bool stopping_ ABSL_GUARDED_BY(mu_) = false;
  std::string trouble_ ABSL_GUARDED_BY(mu_);
};

}  // namespace diloco

#endif  // COORDINATOR_RUNTIME_STEP_QUEUE_H_
