// What a restart needs of the journal's sealed segments, so that it replays
// only the newest one. The file journal.summary is a cache: if it is missing,
// damaged, of another release or of another journal, the segments are read
// instead.
#ifndef COORDINATOR_STORE_JOURNAL_SUMMARY_H_
#define COORDINATOR_STORE_JOURNAL_SUMMARY_H_

#include <cstdint>
#include <map>
#include <string>
#include <vector>

#include "coordinator/core/state.h"
#include "coordinator/store/journal.h"
#include "coordinator/store/unknown_files.h"
#include "coordinator/store/version_history.h"
#include "coordinator/store/version_store.h"

namespace diloco {

struct JournalSummary {
  JournalPosition end;
  State state;
  // In order: the run's creation, its rollbacks, and the rounds whose files are
  // kept or that may have to be aggregated again.
  std::vector<Fact> facts;
  std::map<uint32_t, KnownFiles> known_files;
  VersionHistory history = {};
};

// Brings the summary up to the newest segment, and stores it if there is room.
// Safe while the journal is being written. Errors as Journal::Scan's.
absl::StatusOr<JournalSummary> SummariseJournal(FileSystem* fs,
                                                const std::string& dir,
                                                const VersionStore& versions);

// The stored summary, continued to the journal's last record. It changes
// nothing, and leaves `end` as it was. DATA_LOSS if there is no record.
absl::StatusOr<JournalSummary> SummariseWholeJournal(FileSystem* fs,
                                                     const std::string& dir);

// The stored summary as it is. An error says that there is no usable one.
absl::StatusOr<JournalSummary> LoadSummary(FileSystem* fs,
                                           const std::string& dir);
absl::Status SaveSummary(FileSystem* fs, const std::string& dir,
                         const JournalSummary& summary);
// Continues a summary by the next record, and leaves `end` to the caller.
absl::Status AddToSummary(const Journal::Record& record,
                          JournalSummary& summary);
// Drops the records of the versions that `versions` no longer retains.
void DropOldRounds(const VersionStore& versions, std::vector<Fact>& facts);

// Notes how far the files of a state directory may go after this record.
void LearnKnownFiles(const Fact& fact,
                     std::map<uint32_t, KnownFiles>& known_files);

}  // namespace diloco

#endif  // COORDINATOR_STORE_JOURNAL_SUMMARY_H_
