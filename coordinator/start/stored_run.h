// Reads the settings and the schedule that a run had at any of its versions,
// from its state directory. `fork`, `rollback` and `config print` use it.
#ifndef COORDINATOR_START_STORED_RUN_H_
#define COORDINATOR_START_STORED_RUN_H_

#include <cstdint>
#include <optional>
#include <string>

#include "coordinator/config/config.h"
#include "coordinator/core/run_stage.h"

namespace diloco {

struct StoredRun {
  // The version has just become the newest, and no round is under way. The
  // newest version has every change of settings since.
  State state;
  State newest;
  // The settings at the run's creation; empty if their file cannot be read.
  SettingValues created;
  // The run file's settings at the coordinator's last start.
  SettingValues run_file;
  RunStage stage;  // The stage of `state`.
};

// Returns NOT_FOUND if the run has no such version. The default is the newest.
absl::StatusOr<StoredRun> ReadStoredRun(FileSystem* fs, const std::string& dir,
                                        std::optional<uint64_t> version);

// Returns the values that the run has instead of those in `config`, after a
// `set` or before an accepted edit. A key that `config` has edited is left out.
SettingValues OverridingValues(const StoredRun& run, const RunConfig& config);

// Returns the schedule that the run would have with the values of `config`.
Schedule ScheduleWith(const StoredRun& run, const RunConfig& config);

// Returns the schedule that the run would have after a rollback to the version.
absl::StatusOr<ScheduleChange> PreviewRollback(const StoredRun& run);

}  // namespace diloco

#endif  // COORDINATOR_START_STORED_RUN_H_
