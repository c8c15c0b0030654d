// Finds the sites whose text a run is training without.
#ifndef COORDINATOR_CORE_ABSENCE_H_
#define COORDINATOR_CORE_ABSENCE_H_

#include <cstdint>
#include <string>
#include <vector>

#include "coordinator/core/state.h"

namespace diloco {

// Returns the workers that have trained, but are away or missed the last round,
// and whose data the others do not hold. A worker with unknown data counts as
// having text of its own. An evicted worker is not expected back.
std::vector<std::string> AbsentSites(const State& state);

// Returns how many of the workers in join.expected have never trained.
uint32_t SitesYetToCome(const State& state);

}  // namespace diloco

#endif  // COORDINATOR_CORE_ABSENCE_H_
