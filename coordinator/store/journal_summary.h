// Summarises the journal's sealed segments, so that a restart replays only the
// newest one. The file journal.summary is a cache: if it is missing, damaged,
// of another release or of another journal, the segments are read instead.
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
  // The records of the run's creation, its rollbacks, and the rounds whose
  // files are kept or that may have to be aggregated again, in journal order.
  std::vector<Fact> facts;
  std::map<uint32_t, KnownFiles> known_files;
  VersionHistory history = {};
};

// Brings the summary up to the newest segment, and stores it if there is room.
// This is safe while the journal is being written. The errors are those of
// Journal::Scan.
absl::StatusOr<JournalSummary> SummariseJournal(FileSystem* fs,
                                                const std::string& dir,
                                                const VersionStore& versions);

// Returns the stored summary, extended to the journal's last record. It writes
// nothing, and does not advance `end`. Returns DATA_LOSS if the journal has no
// record.
absl::StatusOr<JournalSummary> SummariseWholeJournal(FileSystem* fs,
                                                     const std::string& dir);

// Returns the stored summary as it is, or an error if there is no usable one.
absl::StatusOr<JournalSummary> LoadSummary(FileSystem* fs,
                                           const std::string& dir);
absl::Status SaveSummary(FileSystem* fs, const std::string& dir,
                         const JournalSummary& summary);
// Adds the next record to `summary`. The caller must update `end`.
absl::Status AddToSummary(const Journal::Record& record,
                          JournalSummary& summary);
// Drops the records of the versions that `versions` no longer retains. In a
// store run it also condenses their history.
void DropOldRounds(const VersionStore& versions, JournalSummary& summary);

// Updates the highest round and version for which the state directory may have
// files after this record.
void LearnKnownFiles(const Fact& fact,
                     std::map<uint32_t, KnownFiles>& known_files);

}  // namespace diloco

#endif  // COORDINATOR_STORE_JOURNAL_SUMMARY_H_
