// The object store of a simulated run, its aggregators, and each coordinator's
// way to it.
#ifndef TESTS_SIM_STORE_H_
#define TESTS_SIM_STORE_H_

#include <algorithm>
#include <cstdint>
#include <functional>
#include <memory>
#include <set>
#include <string>
#include <vector>

#include "absl/status/status.h"
#include "common/base/clock.h"
#include "coordinator/remote/leadership.h"
#include "tests/sim/plan.h"
#include "tests/support/memory_bucket.h"
#include "worker/simulate/stream.h"
#include "worker/simulate/wire.h"

namespace diloco::sim {

class SimStore {
 public:
  // One process's way to the store.
  struct Access {
    bool alive = true;
    Instant frozen_until;  // The end of a stall of requests and replies.
    bool cut_off = false;  // Whether requests fail.
    std::unique_ptr<MemoryBucket> bucket;
  };
  struct Candidate {
    std::shared_ptr<FileSystem> fs;
    std::shared_ptr<Access> access;
    std::unique_ptr<Mirror> mirror;
    std::unique_ptr<Leadership> leadership;

    void Kill();
  };

  // `server` gives the coordinator that aggregators reach now, or null.
  SimStore(FiberWorld* world, uint64_t seed,
           std::function<std::shared_ptr<Server>()> server);
  ~SimStore();

  UrlClient* ForWorkers() { return workers_->bucket.get(); }
  std::shared_ptr<Access> Connect();

  // Runs a command of the operator as a process of its own, on an empty disk.
  void RunTool(const RandomSource& random,
               std::function<void(Mirror&, Leadership&)> command);

  // Injects a fault of the store or of an aggregator.
  void Strike(const Fault& fault);
  bool WasImpairedSince(Instant since) const {
    return std::max({down_until_, throttled_until_, full_until_}) > since;
  }
  // Returns an error unless the store has the kept models, and all files whole
  // that the journal in `dir` retains.
  absl::Status CheckVersions(FileSystem* fs, const std::string& dir);

  // Deletes a single object or a pack of which `cache` has a copy, unless one
  // is missing already. Returns its key, or the empty text.
  std::string LoseJournalObject(const Fault& fault, FileSystem* cache,
                                const std::string& state_dir);
  bool IsJournalObjectLost();
  // The operator restores it, since nothing could once the cache is gone.
  void RestoreJournalObject();
  // Visits all records at once, and without faults.
  absl::Status ScanJournal(const Journal::Visitor& visit);

 private:
  absl::Status Pass(Access& access, MemoryBucket::Stage stage,
                    const std::string& key);
  void Aggregate(const std::string& name, Access& access);

  FiberWorld* const world_;
  const std::function<std::shared_ptr<Server>()> server_;
  Stream stream_;
  StoredObjects objects_;
  const FiberWorld::Group group_ = world_->NewGroup();
  const std::shared_ptr<Access> workers_ = Connect();
  std::vector<std::shared_ptr<Access>> aggregators_;
  std::vector<std::shared_ptr<Candidate>> tools_;
  Instant down_until_, throttled_until_, full_until_;
  // The next write below this prefix loses its reply; empty: none does.
  std::string lose_reply_;
  bool damage_slice_ = false;
  std::string lost_key_, lost_bytes_;
  // What becomes of the next slice of a version.
  enum { kStays, kVanishes, kRots } next_slice_ = kStays;
  std::set<std::string> struck_directories_;  // Directories of such slices.
};

}  // namespace diloco::sim

#endif  // TESTS_SIM_STORE_H_
