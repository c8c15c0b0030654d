// Keeps the shards that the coordinator has asked for on disk, and deletes all
// others. The feeder's threads make the shards beside training, and retry as
// read_failure.h decides.
#ifndef WORKER_DATA_SHARD_FEEDER_H_
#define WORKER_DATA_SHARD_FEEDER_H_

#include <atomic>
#include <list>
#include <map>
#include <memory>
#include <set>
#include <string>
#include <vector>

#include "common/base/clock.h"
#include "common/base/threads.h"
#include "worker/data/shard_maker.h"

namespace diloco {

struct FeederOptions {
  FileSystem* fs = nullptr;
  std::string dir;  // For the shards.
  // Reads from the coordinator, and must return soon after its flag is set.
  std::function<absl::StatusOr<std::string>(const TextRange&,
                                            const std::atomic<bool>& cancel)>
      read;
  const Clock* clock = Clock::Real();
  Threads* threads = Threads::Real();
  // With two threads, one downloads while the other tokenizes.
  int thread_count = 2;
};

// This class is thread-safe.
class ShardFeeder {
 public:
  explicit ShardFeeder(FeederOptions options);
  ~ShardFeeder();

  // Sets the shards to hold, in the order in which they are needed, and reports
  // on them. Does not wait. An error means that this site cannot read the text.
  absl::StatusOr<TextReport> Want(const std::vector<TextShard>& shards);
  // Returns the identity of a piece whose shard is ready.
  Digest DigestOf(uint32_t piece);

 private:
  struct Attempt {
    absl::StatusOr<TextShard> result;
    absl::Duration pause = absl::Milliseconds(500);
    Instant retry_at;
  };

  void Work();
  // Implements RetryRead.
  absl::Status Retry(const std::string& text, const std::string& file,
                     absl::FunctionRef<absl::Status()> attempt);
  void FollowLocationsIfDue();
  bool Needs(const std::string& text) const ABSL_EXCLUSIVE_LOCKS_REQUIRED(mu_);
  absl::StatusOr<TextShard> Make(const TextShard& wanted);
  const TextShard* NextToMake() const ABSL_EXCLUSIVE_LOCKS_REQUIRED(mu_);
  void Record(uint32_t piece, absl::StatusOr<TextShard> result)
      ABSL_EXCLUSIVE_LOCKS_REQUIRED(mu_);
  // Forgets and deletes what is not wanted, or not as it is wanted.
  void Sweep() ABSL_EXCLUSIVE_LOCKS_REQUIRED(mu_);

  const FeederOptions options_;
  const ReadRunText read_;
  std::atomic<bool> stopping_ = false;

  Mutex mu_;
  WaitPoint changed_{options_.threads};
  std::shared_ptr<ShardMaker> maker_ ABSL_GUARDED_BY(mu_);
  std::vector<TextShard> wanted_ ABSL_GUARDED_BY(mu_);
  std::map<uint32_t, Attempt> attempts_ ABSL_GUARDED_BY(mu_);
  std::set<uint32_t> running_ ABSL_GUARDED_BY(mu_);
  // After a failure of the disk or the recipe, all threads pause until then.
  Instant quiet_until_ ABSL_GUARDED_BY(mu_);
  Instant locations_due_ ABSL_GUARDED_BY(mu_);
  // For each read in progress, why it waits, or else "".
  std::list<std::string> outages_ ABSL_GUARDED_BY(mu_);
  std::set<std::string> read_texts_ ABSL_GUARDED_BY(mu_);
  absl::Status fatal_ ABSL_GUARDED_BY(mu_);
  std::vector<std::unique_ptr<Threads::Thread>> threads_;
};

}  // namespace diloco

#endif  // WORKER_DATA_SHARD_FEEDER_H_
