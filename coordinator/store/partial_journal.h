// Supports a journal that begins after a summary, as in the cache of a
// coordinator that took over on an empty machine. Its first segment is empty,
// and its second continues the summary. Readers that start from the summary see
// no difference, but a scan from the start fails until the early records have
// been filled in.
#ifndef COORDINATOR_STORE_PARTIAL_JOURNAL_H_
#define COORDINATOR_STORE_PARTIAL_JOURNAL_H_

#include <cstdint>
#include <string>

#include "absl/functional/function_ref.h"
#include "absl/status/status.h"
#include "common/io/file_system.h"
#include "coordinator/store/journal.h"

namespace diloco {

struct JournalSummary;

// Removes the journal and its summary, and nothing else.
absl::Status RemoveJournal(FileSystem* fs, const std::string& dir);

// Starts such a journal in a directory that has none.
absl::Status BeginJournalAfter(FileSystem* fs, const std::string& dir,
                               JournalSummary summary);

// Returns how many early records the journal lacks, which is 0 for a whole one.
uint64_t MissingEarlyRecords(FileSystem* fs, const std::string& dir);

// Writes the missing early records, which is safe while the journal is being
// written. `read` must visit the records in order from the first. Those that
// the journal already has are ignored.
absl::Status FillInEarlyRecords(
    FileSystem* fs, const std::string& dir,
    absl::FunctionRef<absl::Status(const Journal::Visitor&)> read);

}  // namespace diloco

#endif  // COORDINATOR_STORE_PARTIAL_JOURNAL_H_
