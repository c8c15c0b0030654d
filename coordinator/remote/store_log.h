// The journal in a store: numbered objects, each created only if it is absent.
// Whoever creates the next one leads the run, so the store itself keeps two
// leaders from both committing.
//
// Old objects are deleted once they are in a pack. Two rules keep a process
// that has been paused from creating one of them again:
// - A claim is never deleted. The next object of a former leader is always the
//   claim of its successor, so that create fails.
// - A claim counts only if no later object exists once it has been created. The
//   newest objects are never deleted, so a claim in a packed part is void.
#ifndef COORDINATOR_REMOTE_STORE_LOG_H_
#define COORDINATOR_REMOTE_STORE_LOG_H_

#include <cstdint>
#include <deque>
#include <optional>
#include <string>
#include <vector>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "common/base/mutex.h"
#include "common/base/threads.h"
#include "common/bucket/bucket.h"
#include "coordinator/remote/journal_objects.h"
#include "diloco/v1/store.pb.h"

namespace diloco {

// The status of a leader that has been deposed.
inline absl::Status TakenOver(const Bucket& bucket) {
  return absl::AbortedError("another coordinator has taken over " +
                            bucket.name());
}

// Thread-safe, but only one thread at a time may read.
class StoreLog {
 public:
  // `from` is empty, or an earlier result of end().
  StoreLog(const JournalObjects& objects, Threads* threads,
           const v1::JournalPoint& from,
           JournalObjects::Source source = JournalObjects::kStore)
      : objects_(objects), source_(source), idle_(threads), end_(from) {}

  // Returns the groups that follow end(), or none at the end of the journal. A
  // leader must not call it. With `quick` it saves
  // a listing, but may take a packed object for the end.
  absl::StatusOr<std::vector<v1::JournalGroup>> ReadMore(bool quick = false);
  // Reads like ReadMore where more must follow, so the journal's end is
  // DATA_LOSS.
  absl::StatusOr<std::vector<v1::JournalGroup>> ReadNext();
  // Returns whether the store's journal has the object that end() names.
  absl::StatusOr<bool> HasEnd();

  // Queues a group for the next Flush.
  void Add(v1::JournalGroup group);
  void DropQueued();
  // Writes the queued groups. After an error they stay queued, and the first
  // may have been written. ABORTED: another writer came first.
  absl::Status Flush();

  // Returns whether another writer has continued the journal.
  absl::StatusOr<bool> IsOvertaken();
  // Returns DATA_LOSS if an object is missing before a later one.
  absl::Status CheckNoGap();

  v1::JournalPoint end() const;
  // Returns end().objects() without the copy.
  uint64_t size() const;

 private:
  absl::StatusOr<std::vector<std::string>> ReadFrom(uint64_t next, bool quick);
  absl::StatusOr<std::vector<std::string>> ReadPacked(uint64_t next) const;
  absl::Status WriteFirstQueued();
  void Advance(const v1::JournalGroup& group, const std::string& object)
      ABSL_EXCLUSIVE_LOCKS_REQUIRED(mu_);

  const JournalObjects& objects_;
  const JournalObjects::Source source_;
  JournalSurvey listed_;  // The packs last listed. Only the reader uses them.
  mutable Mutex mu_;
  WaitPoint idle_;
  bool writing_ ABSL_GUARDED_BY(mu_) = false;
  std::deque<v1::JournalGroup> queued_ ABSL_GUARDED_BY(mu_);
  v1::JournalPoint end_ ABSL_GUARDED_BY(mu_);
};

}  // namespace diloco

#endif  // COORDINATOR_REMOTE_STORE_LOG_H_
