// Starts a coordinator before any of its threads run. It replays the journal or
// creates the run, restores the model, and journals a new epoch.
#ifndef COORDINATOR_RUNTIME_RECOVERY_H_
#define COORDINATOR_RUNTIME_RECOVERY_H_

#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "coordinator/history/round_joiner.h"
#include "coordinator/runtime/event_log.h"
#include "coordinator/runtime/run_context.h"
#include "coordinator/store/journal.h"

namespace diloco {

struct Recovered {
  State state;
  std::unique_ptr<Journal> journal;
  // The first segment of the journal that no summary covers.
  uint32_t open_segment = 1;
  EventLog events;
  RoundJoiner joiner;
  Health health;
  // The versions of rounds that had closed when the last process ended. Their
  // files are durable, but they are not published yet.
  std::vector<VersionPublished> made;
  // The run file's settings at the last start, and the edits since then that
  // were accepted.
  std::string seen_run_file;
  std::optional<SettingsEvent> edits;
};

// The caller must hold the state directory's lock. Errors name the file and the
// cause.
absl::StatusOr<Recovered> Recover(RunContext& run);

}  // namespace diloco

#endif  // COORDINATOR_RUNTIME_RECOVERY_H_
