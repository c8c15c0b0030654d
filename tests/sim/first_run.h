// Reads the settings that every new run has, from the file of `config init`.
#ifndef TESTS_SIM_FIRST_RUN_H_
#define TESTS_SIM_FIRST_RUN_H_

#include "coordinator/config/config.h"
#include "coordinator/runtime/coordinator.h"

namespace diloco::sim {

// Returns the run that `dilococtl config init --text` writes.
const RunConfig& FirstRun();

// Lets the coordinator change sync.interval, as a run file would.
void LetIntervalChange(CoordinatorOptions& options);

}  // namespace diloco::sim

#endif  // TESTS_SIM_FIRST_RUN_H_
