// Prints what `config init` has written, in at most eight lines.
#ifndef COORDINATOR_CLI_INIT_SUMMARY_H_
#define COORDINATOR_CLI_INIT_SUMMARY_H_

#include <string>

#include "coordinator/config/config.h"
#include "coordinator/config/run_sizes.h"

namespace diloco {

// Warnings go to stderr. The summary ends with the next command, unless the
// model's weights would make that fail.
absl::Status PrintInitSummary(const std::string& path, const LoadedRun& run,
                              const RunSizes& sizes, bool model_on_hub);

}  // namespace diloco

#endif  // COORDINATOR_CLI_INIT_SUMMARY_H_
