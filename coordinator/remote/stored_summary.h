// The journal's summary in the store. A coordinator with an empty cache starts
// from it, so a takeover does not read the run's whole history. It is only a
// shortcut: without a usable one, the journal is read from its start.
#ifndef COORDINATOR_REMOTE_STORED_SUMMARY_H_
#define COORDINATOR_REMOTE_STORED_SUMMARY_H_

#include <cstdint>
#include <functional>

#include "absl/status/statusor.h"
#include "coordinator/remote/store_log.h"
#include "coordinator/store/journal_summary.h"

namespace diloco {

struct SummaryAtPoint {
  v1::JournalPoint point;
  JournalSummary summary;
};

// Returns an empty point if the store has no summary that this release wrote of
// this journal.
absl::StatusOr<SummaryAtPoint> ReadStoredSummary(const JournalObjects& objects,
                                                 Threads* threads,
                                                 JournalObjects::Source source);

// Continues the stored summary until it includes the object `last`, and returns
// its size. It returns CANCELLED once `keep_going` returns false.
absl::StatusOr<uint64_t> UpdateStoredSummary(
    const JournalObjects& objects, Threads* threads, uint64_t last,
    const VersionStore& versions, const std::function<bool()>& keep_going);

}  // namespace diloco

#endif  // COORDINATOR_REMOTE_STORED_SUMMARY_H_
