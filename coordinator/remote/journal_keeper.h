// The leader's upkeep of the journal in a store, on a thread of its own. It
// puts back what the store has lost, packs old objects, renews the stored
// summary, deletes outdated copies of files, and completes the cache after a
// takeover.
#ifndef COORDINATOR_REMOTE_JOURNAL_KEEPER_H_
#define COORDINATOR_REMOTE_JOURNAL_KEEPER_H_

#include <atomic>
#include <cstdint>
#include <memory>

#include "absl/status/status.h"
#include "common/base/clock.h"
#include "common/base/mutex.h"
#include "common/base/threads.h"
#include "coordinator/remote/leadership.h"
#include "coordinator/store/version_store.h"

namespace diloco {

struct JournalSurvey;

// Thread-safe. A loss that it cannot repair goes into the leadership's report.
class JournalKeeper {
 public:
  JournalKeeper(Leadership& leadership, const VersionStore& versions);
  ~JournalKeeper();

  // Call it after a commit. It wakes the thread if a pack is due.
  void OnCommit();
  // Call it after the last commit. It ends the thread, and brings the summary
  // up to date for the next leader unless the store is in trouble.
  void Stop();

 private:
  void Loop();
  absl::Status Pack(const JournalSurvey& survey);
  absl::Status CompleteCache(const JournalSurvey& survey);
  absl::Status Tend(bool thoroughly);
  Instant Now() const { return mirror_.options().clock->Now(); }

  Leadership& leadership_;
  Mirror& mirror_;
  const VersionStore& versions_;
  const Instant started_at_ = Now();
  // Only the keeper's thread uses the two byte counts.
  uint64_t summary_bytes_ = 0, unsummarised_bytes_ = 0;
  std::atomic<uint64_t> packed_ = 0;
  std::atomic<bool> stopping_ = false;
  Mutex mu_;
  WaitPoint wake_;
  std::unique_ptr<Threads::Thread> thread_;
};

}  // namespace diloco

#endif  // COORDINATOR_REMOTE_JOURNAL_KEEPER_H_
