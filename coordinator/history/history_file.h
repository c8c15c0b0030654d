// Reads and writes history.json in the state directory. The file spares a
// restart from rebuilding the curves, and holds what the journal does not:
// wall-clock times and the workers' timeline. Training never depends on it.
#ifndef COORDINATOR_HISTORY_HISTORY_FILE_H_
#define COORDINATOR_HISTORY_HISTORY_FILE_H_

#include <functional>
#include <string>

#include "absl/status/statusor.h"
#include "common/io/file_system.h"
#include "coordinator/history/run_history.h"
#include "coordinator/history/timeline.h"

namespace diloco {

struct SavedHistory {
  RunHistory history;
  Timeline timeline;
};

// Returns an empty history if the file is missing or unusable. The latter also
// logs a warning.
SavedHistory LoadHistory(FileSystem* fs, const std::string& state_dir);

// Replaces the file atomically, and returns its size.
absl::StatusOr<size_t> SaveHistory(FileSystem* fs, const std::string& state_dir,
                                   const SavedHistory& saved);

// Adds the journal records that `history` lacks. If it turns out to belong to
// another journal, it is rebuilt from the first record. This is safe while the
// coordinator runs. Returns CANCELLED as soon as `keep_going` returns false.
absl::Status CatchUpWithJournal(FileSystem* fs, const std::string& state_dir,
                                RunHistory& history,
                                const std::function<bool()>& keep_going);

// Returns the data of an HTML report. `status` is null without a coordinator.
std::string ReportData(const SavedHistory& saved, const nlohmann::json& status);

}  // namespace diloco

#endif  // COORDINATOR_HISTORY_HISTORY_FILE_H_
