// Exports a run's rounds to other tools, for `dilococtl history --csv` and
// --tensorboard.
#ifndef COORDINATOR_CLI_HISTORY_EXPORT_H_
#define COORDINATOR_CLI_HISTORY_EXPORT_H_

#include <functional>
#include <string>
#include <vector>

#include "absl/status/status.h"
#include "absl/strings/string_view.h"
#include "coordinator/cli/tensorboard.h"
#include "coordinator/history/run_history.h"
#include "coordinator/offline/run_archive.h"

namespace diloco {

// Means over all steps of a round's members.
struct InnerMeans {
  double lr = kNotKnown;
  double grad_norm = kNotKnown;
};
InnerMeans InnerMeansOf(const RoundRecord& round);

// Prints a header and one row per closed round (RFC 4180). `timed` supplies
// the wall-clock times, which the journal does not have.
absl::Status PrintHistoryCsv(const RunArchive& archive,
                             const RunHistory& timed);

// The tag whose values come from the history file, which merges its old points.
inline constexpr char kThroughputTag[] = "tokens_per_second";

// Visits all points for TensorBoard, beginning with the starting model's. The
// steps are the tokens trained, and void or undone rounds are left out. Rounds
// that are newer than `timed` get the time `now`, if it is known.
absl::Status ForEachPoint(
    const RunArchive& archive, const RunHistory& timed, double now,
    const std::function<void(const ScalarsAtStep&)>& visit);

// The name is fixed, so that a directory never has a run's points twice.
std::string EventFilePath(const std::string& dir, const RunArchive& archive);

// Replaces `path` with an event file that has those points.
absl::Status WriteHistoryEvents(const RunArchive& archive,
                                const RunHistory& timed,
                                const std::string& path);

// Quotes `text` for CSV. Text that a spreadsheet would evaluate as a formula
// gets a leading apostrophe.
std::string CsvText(absl::string_view text);

}  // namespace diloco

#endif  // COORDINATOR_CLI_HISTORY_EXPORT_H_
