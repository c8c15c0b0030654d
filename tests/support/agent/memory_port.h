// The client that workers ship, on real threads but without a network: its
// calls reach a Coordinator in this process. It can lose replies and be cut
// off, to test what a worker does then.
#ifndef TESTS_SUPPORT_AGENT_MEMORY_PORT_H_
#define TESTS_SUPPORT_AGENT_MEMORY_PORT_H_

#include <atomic>
#include <memory>
#include <string>
#include <vector>

#include "common/base/mutex.h"
#include "worker/simulate/wire.h"
#include "worker/transport/coordinator_client.h"

namespace diloco {

// Where the coordinator is; a restart swaps it. Thread-safe.
class CoordinatorSlot {
 public:
  void Set(std::shared_ptr<Coordinator> coordinator);
  // Both return null while it is away.
  std::shared_ptr<Coordinator> Get() const;
  std::shared_ptr<sim::Server> server() const;

 private:
  mutable Mutex mu_;
  std::shared_ptr<sim::Server> server_ ABSL_GUARDED_BY(mu_);
};

// A network without delay, whose faults the test switches on. Thread-safe.
class MemoryWire : public sim::Wire {
 public:
  explicit MemoryWire(CoordinatorSlot* slot) : slot_(slot) {}

  // Cut off: every call is UNAVAILABLE.
  void set_cut(bool cut) { cut_ = cut; }
  // Uploads are UNAVAILABLE, all else works.
  void set_uploads_cut(bool cut) { uploads_cut_ = cut; }
  // The next `n` upload commits lose their reply and are sent again.
  void set_lost_replies(int n) { lost_replies_ = n; }
  // The next upload commit loses its reply, and uploads are cut from then on.
  void CutUploadsAfterCommit() { cut_after_commit_ = true; }
  // The next `n` evaluation reports reach nobody and end with `code`.
  void FailEvals(absl::StatusCode code, int n) {
    eval_code_ = code;
    eval_failures_ = n;
  }
  bool will_fail_eval() const { return eval_failures_ > 0; }
  // Evaluation reports hang for as long as this is set.
  void set_evals_held(bool held) { evals_held_ = held; }

  absl::StatusOr<std::string> Send(const Call& call, Handler handler) override;

 private:
  CoordinatorSlot* const slot_;
  std::atomic<bool> cut_{false};
  std::atomic<bool> uploads_cut_{false};
  std::atomic<int> lost_replies_{0};
  std::atomic<bool> cut_after_commit_{false};
  std::atomic<absl::StatusCode> eval_code_{absl::StatusCode::kOk};
  std::atomic<int> eval_failures_{0};
  std::atomic<bool> evals_held_{false};
};

class MemoryPort final : public MemoryWire, public CoordinatorClient {
 public:
  explicit MemoryPort(CoordinatorSlot* slot);

  // Where downloads go.
  void set_file_system(FileSystem* fs) { options_.fs = fs; }
  // The coordinator does not know the session that later calls carry.
  void ForgetSession() { forgotten_ = true; }

  absl::StatusOr<JoinReply> Join(const JoinCall& call) override;
  absl::StatusOr<RunView> Watch(uint64_t known_revision,
                                absl::Duration max_wait) override;
  absl::StatusOr<UploadOutcome> Upload(const UpdateOffer& offer,
                                       const ReadableFile& file,
                                       const CancelFlag& cancel) override;
  std::string session() const override;

  int joins() const { return joins_; }
  // A view that says so has come, and was taken in.
  bool knows_of_drain() const { return knows_of_drain_; }
  int cancelled_uploads() const { return cancelled_uploads_; }
  JoinCall last_join() const {
    MutexLock lock(&mu_);
    return last_join_;
  }
  // What was offered, in order, without immediate repeats.
  std::vector<UpdateOffer> offers() const {
    MutexLock lock(&mu_);
    return offers_;
  }

 private:
  std::atomic<bool> forgotten_{false};
  std::atomic<int> joins_{0};
  std::atomic<bool> told_drain_{false};
  std::atomic<bool> knows_of_drain_{false};
  std::atomic<int> cancelled_uploads_{0};
  mutable Mutex mu_;
  JoinCall last_join_ ABSL_GUARDED_BY(mu_);
  std::vector<UpdateOffer> offers_ ABSL_GUARDED_BY(mu_);
};

}  // namespace diloco

#endif  // TESTS_SUPPORT_AGENT_MEMORY_PORT_H_
