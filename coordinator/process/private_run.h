// Closes a run's existing files to other users, when its coordinator starts.
#ifndef COORDINATOR_PROCESS_PRIVATE_RUN_H_
#define COORDINATOR_PROCESS_PRIVATE_RUN_H_

#include "coordinator/config/config.h"

namespace diloco {

// Applies MakePrivate to the state directory and the automatic exports.
void MakeRunPrivate(const RunConfig& config);

}  // namespace diloco

#endif  // COORDINATOR_PROCESS_PRIVATE_RUN_H_
