// Writes the sentence at the top of the status page, which says what the round
// is waiting for.
#ifndef COORDINATOR_MONITOR_HEADLINE_H_
#define COORDINATOR_MONITOR_HEADLINE_H_

#include <string>

#include "coordinator/runtime/coordinator.h"

namespace diloco {

struct Headline {
  std::string text;
  bool warning = false;  // An operator may have to act.
};

// Returns the open round that is due first, or null if none is open.
const StatusReport::Fragment* NextRound(const StatusReport& status);

// `status.workers` must be sorted by name, as the coordinator reports them.
Headline MakeHeadline(const StatusReport& status);

}  // namespace diloco

#endif  // COORDINATOR_MONITOR_HEADLINE_H_
