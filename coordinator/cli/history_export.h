// Exports a run's rounds to other tools, for `dilococtl history --csv` and
// --tensorboard.
#ifndef COORDINATOR_CLI_HISTORY_EXPORT_H_
#define COORDINATOR_CLI_HISTORY_EXPORT_H_

#include <string>

#include "absl/strings/string_view.h"
#include "coordinator/history/run_history.h"
#include "coordinator/offline/run_archive.h"

namespace diloco {

// Returns a header and one row per closed round (RFC 4180). `timed` supplies
// the wall-clock times, which the journal does not have.
std::string HistoryCsv(const RunArchive& archive, const RunHistory& timed);

// Returns a TensorBoard event file whose steps are the tokens trained. Rounds
// that were void or undone are left out.
std::string HistoryEvents(const RunArchive& archive, const RunHistory& timed);

// Quotes `text` for CSV. Text that a spreadsheet would evaluate as a formula
// gets a leading apostrophe.
std::string CsvText(absl::string_view text);

}  // namespace diloco

#endif  // COORDINATOR_CLI_HISTORY_EXPORT_H_
