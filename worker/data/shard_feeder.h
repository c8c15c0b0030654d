// Keeps the shards that the coordinator has asked for on disk, and deletes all
// others. Its threads make them beside training, and retry whatever fails.
#ifndef WORKER_DATA_SHARD_FEEDER_H_
#define WORKER_DATA_SHARD_FEEDER_H_

#include <atomic>
#include <map>
#include <memory>
#include <set>
#include <string>
#include <thread>
#include <vector>

#include "common/base/clock.h"
#include "common/base/mutex.h"
#include "worker/data/shard_maker.h"

namespace diloco {

// This class is thread-safe.
class ShardFeeder {
 public:
  // `read` must return soon after its flag is set.
  using Read = std::function<absl::StatusOr<std::string>(
      const TextRange&, const std::atomic<bool>& cancel)>;
  ShardFeeder(FileSystem* fs, std::string dir, Read read, int threads);
  ~ShardFeeder();

  // Sets the shards to hold, in the order in which they are needed, and reports
  // on them. Does not wait.
  TextReport Want(const std::vector<TextShard>& shards);
  // Returns the identity of a piece whose shard is ready.
  Digest DigestOf(uint32_t piece);

 private:
  struct Attempt {
    absl::StatusOr<TextShard> result;
    absl::Duration pause = absl::Milliseconds(500);
    Instant retry_at;
  };

  void Work();
  absl::StatusOr<TextShard> Make(const TextShard& wanted);
  const TextShard* NextToMake() const ABSL_EXCLUSIVE_LOCKS_REQUIRED(mu_);
  void Record(uint32_t piece, absl::StatusOr<TextShard> result)
      ABSL_EXCLUSIVE_LOCKS_REQUIRED(mu_);
  // Forgets and deletes what is not wanted, or not as it is wanted.
  void Sweep() ABSL_EXCLUSIVE_LOCKS_REQUIRED(mu_);

  FileSystem* const fs_;
  const std::string dir_;
  const Read read_;
  std::atomic<bool> stopping_ = false;

  Mutex mu_;
  CondVar changed_;
  std::shared_ptr<ShardMaker> maker_ ABSL_GUARDED_BY(mu_);
  std::vector<TextShard> wanted_ ABSL_GUARDED_BY(mu_);
  std::map<uint32_t, Attempt> attempts_ ABSL_GUARDED_BY(mu_);
  std::set<uint32_t> running_ ABSL_GUARDED_BY(mu_);
  // After a failure that may pass, all threads pause until then.
  Instant quiet_until_ ABSL_GUARDED_BY(mu_);
  std::vector<std::thread> threads_;
};

}  // namespace diloco

#endif  // WORKER_DATA_SHARD_FEEDER_H_
