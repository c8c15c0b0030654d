// Implements the doctor's checks of a worker's disk and of its link to the
// coordinator.
#ifndef WORKER_TOOLS_DOCTOR_SITE_H_
#define WORKER_TOOLS_DOCTOR_SITE_H_

#include <string>

#include "absl/strings/string_view.h"

namespace diloco {

void PrintFinding(absl::string_view topic, absl::string_view text);

// Runs the checks and prints their results. Empty arguments default to the
// environment variables that `run` reads. Checks nothing if there is no scratch
// directory, coordinator or token. Returns whether everything passed.
bool PrintSite(std::string scratch, std::string coordinator, std::string proxy);

}  // namespace diloco

#endif  // WORKER_TOOLS_DOCTOR_SITE_H_
