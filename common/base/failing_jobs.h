// Remembers which of a daemon's background jobs keep failing. No caller waits
// for such a job, so its errors would otherwise reach only the log.
#ifndef COMMON_BASE_FAILING_JOBS_H_
#define COMMON_BASE_FAILING_JOBS_H_

#include <string>
#include <vector>

#include "absl/status/status.h"

namespace diloco {

// Until a daemon calls this, results are ignored.
void WatchJobs();

// Records an attempt. The job is failing after `patience` failures in a row,
// until it succeeds. `job` completes "the coordinator fails to".
void NoteJob(const std::string& job, const absl::Status& result,
             int patience = 3);

// Returns a sentence for each failing job.
std::vector<std::string> FailingJobs();

}  // namespace diloco

#endif  // COMMON_BASE_FAILING_JOBS_H_
